"""What the settings of each tool mean here: a module for each tool."""
