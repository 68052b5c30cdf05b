"""An application whose migrations include the schema."""
