package cborscan

import (
	"bytes"
	"testing"

	"github.com/fxamacker/cbor/v2"
)

// FuzzFields checks that Fields splits a struct as the CBOR library does.
func FuzzFields(f *testing.F) {
	mode, _ := cbor.CoreDetEncOptions().EncMode()
	record, _ := mode.Marshal(map[int]any{1: "text", 2: []any{map[int]any{1: -300, 2: nil}, []byte("bytes")}, 7: 1 << 40, 30: true})
	if !Value(record).Fields(func(uint64, Value) bool { return true }) {
		f.Fatal("a valid record is unsupported")
	}
	for n := range len(record) + 1 {
		f.Add(record[:n])
	}
	f.Add(append(bytes.Clone(record), 0))
	f.Add([]byte{0xa2, 1, 1, 1, 2})                                              // a duplicate key
	f.Add([]byte{0xa1, 1, 0xbb, 0x80, 0, 0, 0, 0, 0, 0, 0})                      // a map whose number of items overflows
	f.Add([]byte{0xa1, 1, 0x7b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff}) // a string whose length overflows
	library, _ := cbor.DecOptions{MaxNestedLevels: 65535, DupMapKey: cbor.DupMapKeyEnforcedAPF}.DecMode()
	f.Fuzz(func(t *testing.T, record []byte) {
		got := map[uint64]Value{}
		if !Value(record).Fields(func(key uint64, v Value) bool { got[key] = v; return true }) {
			return
		}
		var want map[uint64]cbor.RawMessage
		if err := library.Unmarshal(record, &want); err != nil || len(got) != len(want) {
			t.Fatalf("got %x, want %x (%v)", got, want, err)
		}
		for key, v := range want {
			if !bytes.Equal(got[key], v) {
				t.Errorf("field %d is %x, want %x", key, got[key], v)
			}
		}
	})
}

func TestUintRejectsWhatDoesNotFit(t *testing.T) {
	var small uint8
	var large int64
	if !Uint(Value{0x18, 255}, &small) || small != 255 {
		t.Errorf("got %d, want 255", small)
	}
	if Uint(Value{0x19, 1, 0}, &small) || Uint(Value{0x1b, 0x80, 0, 0, 0, 0, 0, 0, 0}, &large) || Uint(Value{0x20}, &large) {
		t.Error("256 as a uint8, 1<<63 or -1 was accepted")
	}
}
