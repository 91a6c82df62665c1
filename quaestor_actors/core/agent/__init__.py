"""The supervision logic for the members of one agent, and the settings that each is started with."""
