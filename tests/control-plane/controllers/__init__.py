"""The differential suite of the controllers. Start with case.py, which scenarios/ are written against."""
