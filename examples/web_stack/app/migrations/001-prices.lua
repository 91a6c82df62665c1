redis.call("HSETNX", "prices", "tea", 3)
