# The application of jobs.py for Sidekiq, which reads REDIS_URL by itself.
require "sidekiq"

def append(suffix, line) = File.write("sidekiq.#{suffix}", "#{line}\n", mode: "a")

class Job
  include Sidekiq::Job

  def perform(token) = append("ran", token)
end

if $PROGRAM_NAME == __FILE__
  dc, rate = ARGV
  (0..).each do |number|
    Job.perform_async(token = "<sidekiq-#{dc}-#{number}>")
    append(dc, "#{token} #{Process.clock_gettime(Process::CLOCK_MONOTONIC)}")
  rescue StandardError => error
    append("errors", "#{token} #{error.inspect}")
  ensure
    sleep 1 / Float(rate)
  end
end
