-- Seeded random numbers that do not depend on other uses of math.random. generator(seed) returns a
-- function that draws an integer from 1 to `limit`.
return function(seed)
  return function(limit)
    seed = seed * 6364136223846793005 + 1442695040888963407
    return (seed >> 33) % limit + 1
  end
end
