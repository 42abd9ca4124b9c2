# Sidekiq's job, and as a program its producer. bench/failover/clients.py has the rules.
require "./initializer"

def note(file, token)
  File.write(file, "#{token} #{Time.now.to_f}\n", mode: "a")
end

Sidekiq.configure_server { |config| config.error_handlers << proc { note("errors", "-") } }

# redis-rb repeats a push whose connection has broken. The time makes each push another element.
Redis::Client.prepend(Module.new do
  def write(command)
    return super unless command.first == :lpush

    super(command.flatten.map { |it| it.is_a?(String) ? it.sub(/\A\{/, "{\"sent\":#{Time.now.to_f},") : it })
  end
end)

class Trace
  def call(_worker, job, _queue)
    note("steps", "#{job["args"].first}read=#{job.fetch("sent")}")
    yield
  end
end

Sidekiq.configure_server { |config| config.server_middleware { |chain| chain.add(Trace) } }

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
