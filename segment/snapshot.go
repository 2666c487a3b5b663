package segment

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
)

// snapshot holds the transactions that were open at an offset, by producer ID.
type snapshot map[int64]openProducer

type openProducer struct {
	epoch       int16
	firstOffset int64
}

func (s snapshot) has(t *Transaction) bool {
	p, ok := s[t.ProducerID]
	return ok && p.firstOffset <= t.FirstOffset
}

// snapshotAt returns nil unless a valid .snapshot file exists. A broker writes one
// for each new segment.
func (l *Log) snapshotAt(offset int64, v Visitor) (s snapshot) {
	f := openFile(l.path(offset, ".snapshot"))
	defer f.close()
	err := f.err
	if err == nil {
		s, err = parseSnapshot(bufio.NewReader(f.f), offset)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		v.report(Problem{File: f.path, Position: -1, Reason: "ignored: " + err.Error()})
	}
	return s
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
	s, crc := make(snapshot), crc32.Checksum(header[6:], castagnoli)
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
