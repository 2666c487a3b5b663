package rcworker

// MinBacklogBytes lets tests size their outputs.
const MinBacklogBytes = minBacklogBytes
