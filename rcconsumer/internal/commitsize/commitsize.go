// Package commitsize splits the offsets of a commit among requests.
//
// The coordinator writes a request's offsets as one batch, and refuses them all if that exceeds max.message.bytes. With
// the default of 1 MiB, that happens at about 7,000 partitions, or at 250 whose metadata has the largest size.
package commitsize

const (
	maxBytes = 512 << 10
	// recordOverhead is the size of an offset's record without its strings, rounded up.
	recordOverhead = 64
)

// Counter measures one request. The zero value is empty.
type Counter struct{ bytes int }

// Fits adds an offset, and reports whether it fits the request along with all earlier ones. The first always does.
func (c *Counter) Fits(group, topic string, metadata *string) bool {
	first := c.bytes == 0
	c.bytes += recordOverhead + len(group) + len(topic)
	if metadata != nil {
		c.bytes += len(*metadata)
	}
	return first || c.bytes <= maxBytes
}
