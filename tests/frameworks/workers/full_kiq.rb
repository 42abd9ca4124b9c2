# Sidekiq's producer and job for test_full_queue.py. The worker queues the scheduled jobs itself.
require "sidekiq"

def log(name, line) = File.write(name, "#{line}\n", mode: "a")

class Note
  include Sidekiq::Job

  def perform(number, _padding) = log("ran", number)
end

Sidekiq.configure_server do |config|
  Sidekiq.logger.level = Logger::WARN
  config.options[:poll_interval_average] = 0.2
  config.options[:concurrency] = 1
end

if ARGV == ["produce"]
  (0..).each do |number|
    job = [number, "x" * 10_000]
    number.even? ? Note.perform_in(0.5, *job) : Note.perform_async(*job)
    log("acknowledged", number)
  rescue Redis::CommandError => error
    log("refused", error.message)
    sleep 0.02
  end
end
