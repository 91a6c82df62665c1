"""The launcher's process, which is no actor. It has three jobs, and `loop.py` joins them.

- `tree/` prepares the machine, starts the actor tree, replaces it if it is lost, and stops it.
- `changes/` reads the configuration, puts each change on trial, and rolls back one that fails.
- `hosts/` answers the other hosts, and follows their release and their list.
"""
