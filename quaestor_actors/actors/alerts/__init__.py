"""The notifier actor, which sends alerts."""
