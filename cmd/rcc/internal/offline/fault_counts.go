package offline

import (
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/segment"
)

// faultCounts counts the corrupt problems by kind, because each kind has another repair.
type faultCounts struct {
	batches, segments, markers int64
	indexes                    map[string]bool // by path, because one file can have many problems
}

func (c *faultCounts) add(p segment.Problem) {
	if !p.Corrupt {
		return
	}
	switch p.Kind {
	case segment.KindWrongIndex:
		if c.indexes == nil {
			c.indexes = make(map[string]bool)
		}
		c.indexes[p.File] = true
	case segment.KindMissingSegment:
		c.segments++
	case segment.KindMissingMarker:
		c.markers++
	default:
		c.batches++
	}
}

func (c *faultCounts) found() bool { return c.batches+c.segments+c.markers > 0 || len(c.indexes) > 0 }

func (c *faultCounts) String() string {
	text := cli.Plural(c.batches, "corrupt batch") + ", " + cli.Plural(int64(len(c.indexes)), "wrong index")
	if c.segments > 0 {
		text += ", " + cli.Plural(c.segments, "missing segment")
	}
	if c.markers > 0 {
		text += ", " + cli.Plural(c.markers, "missing marker")
	}
	return text
}
