"""quaestor runs pools of unchanged, slow HTTP or gRPC servers that keep answering in overload and beside bad inputs."""
