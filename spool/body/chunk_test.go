package body

import (
	"bytes"
	"testing"

	"bsmtpd/internal/kv"

	"pgregory.net/rapid"
)

// The encoding of records is an on-disk format; see TestRecordEncodingIsStable in package spool.
func TestRecordFormatIsStable(t *testing.T) {
	for want, got := range map[string][]byte{
		"\xa4\x01\x02\x02\x03\x03\x04\x04\x05":                                                   kv.Encode(refCount{Refs: 2, Chunks: 3, Size: 4, StagedUntil: 5}),
		"B/\x00\x00\x00\x00\x00\x00\x00\x07":                                                     refCountKey(7),
		"b/\x00\x00\x00\x00\x00\x00\x00\x07\x00\x00\x00\x02":                                     chunkKey(7, 2),
		"g/\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x07":                     stagedKey(5, 7),
		"own/s/\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x07\x00\x00\x00\x02": logIndexKey(5, 7, 2),
		"\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x02\x00\x00\x00\x03\x00\x00\x00\x04":   LogPos{1, 2, 3, 4}.encode(),
		"\x00text": EncodeInline([]byte("text")),
	} {
		if want != string(got) {
			t.Errorf("%q is written as %q", want, got)
		}
	}
}

// Any chunk or position survives encoding and decoding. Decoding arbitrary bytes yields a chunk, a position or an
// error.
func TestChunkRecordRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		chunk := rapid.SliceOf(rapid.Byte()).Draw(t, "chunk")
		got, _, logResident, err := decodeChunk(encodeChunk(chunk))
		if !bytes.Equal(got, chunk) || logResident || err != nil {
			t.Fatalf("%x came back as %x, %v, %v", chunk, got, logResident, err)
		}
		pos := LogPos{rapid.Uint64().Draw(t, "index"), rapid.Uint32().Draw(t, "at"), rapid.Uint32().Draw(t, "len"), rapid.Uint32().Draw(t, "sum")}
		if _, decoded, logResident, err := decodeChunk(pos.encode()); decoded != pos || !logResident || err != nil {
			t.Fatalf("%+v came back as %+v, %v, %v", pos, decoded, logResident, err)
		}
		if _, _, logResident, err := decodeChunk(chunk); err == nil && logResident != (chunk[0] == tagLogPos) {
			t.Fatalf("%x is a place: %v", chunk, logResident)
		}
	})
}
