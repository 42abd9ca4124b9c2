# Sidekiq's producer and job for test_killed_leader.py.
require "sidekiq"

class Note
  include Sidekiq::Job

  def perform(number)
    File.write("ran", "#{number}\n", mode: "a")
  end
end

Sidekiq.configure_server { |_| Sidekiq.logger.level = Logger::WARN }

if ARGV == ["produce"]
  (0..).each do |number|
    number % 20 == 0 ? Note.perform_in(0.5, number) : Note.perform_async(number)
    File.write("acknowledged", "#{number}\n", mode: "a")
    sleep 0.03
  end
end
