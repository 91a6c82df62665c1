"""Changes the configuration: reads it, puts it on trial, and keeps it or rolls it back."""
