# Sidekiq's job, and as a program its producer. bench/failover/clients.py has the rules.
require "./initializer"

def note(file, token)
  File.write(file, "#{token} #{Time.now.to_f}\n", mode: "a")
end

Sidekiq.configure_server { |config| config.error_handlers << proc { note("errors", "-") } }

class Job
  include Sidekiq::Job

  def perform(token)
    note("ran", token)
  end
end

if $PROGRAM_NAME == __FILE__
  $stdout.sync = true
  (0..).each do |number|
    due, token = Time.now + Float(ENV.fetch("INTERVAL_SECONDS")), "<sidekiq-#{number}>"
    begin
      Job.perform_async(token)
      note("acknowledged", token)
    rescue StandardError => error
      puts "#{Time.now.to_f} #{token} #{error.inspect}"
      note("errors", token)
    end
    sleep [due - Time.now, 0].max
  end
end
