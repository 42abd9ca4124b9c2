# Sidekiq's producer and job for test_killed_leader.py and test_backlog.py.
require "sidekiq"

class Note
  include Sidekiq::Job

  def perform(number)
    File.write("ran", "#{number}\n", mode: "a")
  end
end

Sidekiq.configure_server { |_| Sidekiq.logger.level = Logger::WARN }

if ARGV[0] == "fill"
  later, now = Array.new(Integer(ARGV[1])) { |number| [number] }.partition { |(number)| number % 5 == 0 }
  Sidekiq::Client.push_bulk("class" => Note, "args" => now)
  Sidekiq::Client.push_bulk("class" => Note, "args" => later, "at" => Time.now.to_f + 0.05)
elsif ARGV == ["produce"]
  (0..).each do |number|
    number % 20 == 0 ? Note.perform_in(0.5, number) : Note.perform_async(number)
    File.write("acknowledged", "#{number}\n", mode: "a")
    sleep 0.03
  end
end
