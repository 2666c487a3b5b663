package segment

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
)

// snapshot holds the transactions that were open at an offset, by producer ID.
type snapshot map[int64]openProducer

type openProducer struct {
	epoch       int16
	firstOffset int64
}

func (s snapshot) has(t *Transaction) bool {
	p, ok := s[t.ProducerID]
	return ok && p.firstOffset <= t.openSince()
}

// snapshotAt returns nil unless a valid .snapshot file exists. A broker writes one
// for each new segment.
func (l *Log) snapshotAt(offset int64) (snapshot, *Problem) {
	f := openFile(l.path(offset, ".snapshot")).limited()
	defer f.close()
	if errors.Is(f.err, fs.ErrNotExist) {
		return nil, nil
	}
	if f.err != nil {
		return nil, unreadable(f.path, -1, f.err)
	}
	s, err := parseSnapshot(bufio.NewReader(f.f), offset)
	if err != nil {
		return nil, &Problem{File: f.path, Position: -1, Reason: "ignored: " + err.Error()}
	}
	return s, nil
}

// firstSnapshot returns the transactions that are open at the first segment. They can
// hold the LSO back although none of their data is read.
func (l *Log) firstSnapshot(ctx context.Context, v Visitor) snapshot {
	base := l.BaseOffset()
	s, problem := l.snapshotAt(base)
	switch {
	case s != nil, base == 0:
	case l.bases[0] < base:
		s = l.replayUnnamed(ctx)
		if s == nil {
			v.report(Problem{File: l.segments[0].log.path, Position: -1, Doubt: UnknownLSO, Reason: "no snapshot or earlier segment shows which transactions are open at its start"})
		}
	default:
		s = l.openSince(base)
		if s == nil && problem != nil {
			problem.Doubt |= UnknownLSO
		}
	}
	if problem != nil {
		v.report(*problem)
	}
	return s
}

// openSince returns the transactions of the next valid snapshot that began below offset.
func (l *Log) openSince(offset int64) snapshot {
	for _, at := range l.snapshotOffsets {
		if at <= offset {
			continue
		}
		if s, _ := l.snapshotAt(at); s != nil {
			maps.DeleteFunc(s, func(_ int64, p openProducer) bool { return p.firstOffset >= offset })
			return s
		}
	}
	return nil
}

// Source: ProducerSnapshot.json.
func parseSnapshot(r io.Reader, offset int64) (snapshot, error) {
	var header [10]byte // version, CRC of the rest, entry count
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return nil, fmt.Errorf("header: %w", err)
	}
	if version := binary.BigEndian.Uint16(header[:]); version != 1 {
		return nil, fmt.Errorf("unknown version %d", version)
	}
	s := make(snapshot)
	crc := crc32.Checksum(header[6:], castagnoli)
	var entry [46]byte
	for i := range binary.BigEndian.Uint32(header[6:]) {
		if _, err := io.ReadFull(r, entry[:]); err != nil {
			return nil, fmt.Errorf("entry %d: %w", i, err)
		}
		crc = crc32.Update(crc, castagnoli, entry[:])
		if first := int64At(entry[:], 38); first >= 0 && first < offset {
			s[int64At(entry[:], 0)] = openProducer{int16(binary.BigEndian.Uint16(entry[8:])), first}
		}
	}
	if crc != binary.BigEndian.Uint32(header[2:]) {
		return nil, errCRC
	}
	return s, nil
}
