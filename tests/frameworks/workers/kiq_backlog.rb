# Works off and clears backlogs of Sidekiq, for test_backlog.py.
require "sidekiq"
require "sidekiq/api"

def check(found, wanted) = found == wanted || abort("#{found.inspect} is not #{wanted.inspect}")

Sidekiq.redis = { url: ENV["REDIS_URL"], timeout: 600 }
count = Integer(ARGV[0])
jobs = { "class" => "Note", "args" => Array.new(count) { |number| [number] } }

check Sidekiq::Client.push_bulk(jobs).size, count
queue = Sidekiq::Queue.new
check [queue.size, queue.count], [count, count]
queue.clear
check queue.size, 0

Sidekiq::Client.push_bulk(jobs.merge("at" => Time.now.to_f + 3600))
scheduled = Sidekiq::ScheduledSet.new
check [scheduled.size, scheduled.scan("Note").map(&:jid).uniq.size], [count, count]
scheduled.clear
check Sidekiq::Stats.new.scheduled_size, 0
