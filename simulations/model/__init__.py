"""An executable model of the planned default consistency protocol. The README states its rules."""
