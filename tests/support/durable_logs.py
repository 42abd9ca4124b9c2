"""What the tests of `DurableLog` share."""

from ringleader.storage import DurableLog


def content(log):
    return log.first, log.last, [(at, log.term(at), payload) for at, payload in log]


def reopened(folder, **how):
    with DurableLog(folder, **how) as log:
        return content(log)


def random_change(model, random):
    kind = random.choice(["append", "append", "truncate", "compact"])
    if kind == "append":
        payloads = [random.randbytes(random.randrange(30)) for _ in range(random.randrange(9))]
        return kind, max(1, model.last_term + random.randrange(2)), payloads
    edges = (model.first, model.last + 1) if kind == "truncate" else (model.base, model.last)
    return kind, random.choice([*edges, random.randint(*edges), random.randint(*edges)])
