CHECK = """if tonumber(ARGV[1]) < tonumber(redis.call('get', KEYS[1]) or 0) then
  return redis.error_reply('FENCED') end
redis.call('set', KEYS[1], ARGV[1]) """


def register(db, tenant):
    db.eval(CHECK, 1, f"{{{tenant.resource}}}:fence", tenant.check())


def save(db, tenant, value):
    name = f"{{{tenant.resource}}}"
    script = CHECK + "return redis.call('set', KEYS[2], ARGV[2])"
    db.eval(script, 2, f"{name}:fence", f"{name}:total", tenant.check(), value)
