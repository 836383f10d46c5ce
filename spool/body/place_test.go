package body

import (
	"bytes"
	"testing"

	"bsmtpd/internal/kv"

	"pgregory.net/rapid"
)

// Rows stand on disks: see TestTheRowsDoNotChange of package spool.
func TestTheRowsDoNotChange(t *testing.T) {
	for was, now := range map[string][]byte{
		"\xa4\x01\x02\x02\x03\x03\x04\x04\x05":                                                   kv.Encode(count{Refs: 2, Chunks: 3, Size: 4, Staged: 5}),
		"B/\x00\x00\x00\x00\x00\x00\x00\x07":                                                     countKey(7),
		"b/\x00\x00\x00\x00\x00\x00\x00\x07\x00\x00\x00\x02":                                     chunkKey(7, 2),
		"g/\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x07":                     stagedKey(5, 7),
		"own/s/\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x07\x00\x00\x00\x02": laterKey(5, 7, 2),
		"\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x02\x00\x00\x00\x03\x00\x00\x00\x04":   Place{1, 2, 3, 4}.encode(),
		"\x00text": HomeRow([]byte("text")),
	} {
		if was != string(now) {
			t.Errorf("%q is written as %q", was, now)
		}
	}
}

// Whatever a chunk holds, its row gives it back; whatever stands in a row, reading it
// ends in a chunk, a place or an error.
func TestRowsOfChunksAreReadAsTheyWereWritten(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		chunk := rapid.SliceOf(rapid.Byte()).Draw(t, "chunk")
		got, _, placed, err := decodeChunk(chunkRow(chunk))
		if !bytes.Equal(got, chunk) || placed || err != nil {
			t.Fatalf("%x came back as %x, %v, %v", chunk, got, placed, err)
		}
		at := Place{rapid.Uint64().Draw(t, "index"), rapid.Uint32().Draw(t, "at"), rapid.Uint32().Draw(t, "len"), rapid.Uint32().Draw(t, "sum")}
		if _, back, placed, err := decodeChunk(at.encode()); back != at || !placed || err != nil {
			t.Fatalf("%+v came back as %+v, %v, %v", at, back, placed, err)
		}
		if _, _, placed, err := decodeChunk(chunk); err == nil && placed != (chunk[0] == inLog) {
			t.Fatalf("%x is a place: %v", chunk, placed)
		}
	})
}
