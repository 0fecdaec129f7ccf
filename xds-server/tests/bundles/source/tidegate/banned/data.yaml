# Unquoted, NO is false in YAML 1.1.
countries: [NL, "NO"]
reason: no economic moves there
numbers: [1.50, 2.0, 1e3, 010, 0x1f, 1_000, -3, 0.000025]
words: [NO, on, ~, 2026-01-01, "é"]
7: a numeric key
