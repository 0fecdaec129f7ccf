"""Small applications on unmodified frameworks and servers. None knows about Tidegate."""
