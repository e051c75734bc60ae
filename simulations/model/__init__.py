"""An executable model of the default consistency protocol. The README states its rules."""
