package spool

import (
	"flag"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"bsmtpd/internal/kv"
)

var update = flag.Bool("update", false, "write testdata anew")

const goldenFile = "testdata/rows.golden"

// fill recursively sets every encoded field of v to a distinct sample value.
func fill(v reflect.Value, n *int) {
	*n++
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), n)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), n)
	case reflect.Array:
		for i := range v.Len() {
			fill(v.Index(i), n)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).Tag.Get("cbor") != "-" {
				fill(v.Field(i), n)
			}
		}
	case reflect.String:
		v.SetString(fmt.Sprintf("s%d", *n))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(int64(*n))
	case reflect.Uint8, reflect.Uint32, reflect.Uint64:
		v.SetUint(uint64(*n))
	default:
		panic("no sample of " + v.Type().String())
	}
}

// The encoding of records is an on-disk format. A field may be added with a new number (then run with -update). Any
// other change loses data from existing records or makes them unreadable.
func TestRecordEncodingIsStable(t *testing.T) {
	var got strings.Builder
	for _, record := range []any{&Queue{}, &Message{}, &PendingDSN{}, &TrashEntry{}, &Hold{}, &DamagedRecord{}, &Progress{}} {
		n := 0
		fill(reflect.ValueOf(record).Elem(), &n)
		fmt.Fprintf(&got, "%T %x\n", record, kv.Encode(record))
		decoded := reflect.New(reflect.TypeOf(record).Elem())
		if err := kv.Decode(kv.Encode(record), decoded.Interface()); err != nil || !reflect.DeepEqual(decoded.Interface(), record) {
			t.Errorf("%T came back as %+v, %v", record, decoded.Elem(), err)
		}
	}
	for name, key := range map[string][]byte{
		`q/account/a`: queueKey("account/a"),
		`s/\x00\x00\x00\x00\x00\x00\x00\x07out/x`:                                   schedKey(7, "out/x"),
		`m/account/a\x00\x00\x00\x00\x00\x00\x00\x00\a`:                             messageKey("account/a", 7),
		`i/\x00\x00\x00\x00\x00\x00\x00\aaccount/a`:                                 idIndexKey(7, "account/a"),
		`e/\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\aout/x`:     timedKey(expiryPrefix, 5, 7, "out/x"),
		`te/\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\aout/x`:    timedKey(trashExpiryPrefix, 5, 7, "out/x"),
		`o/\x00\x00\x00\x00\x00\x00\x00\a\x00\x00\x00\x00\x00\x00\x00\x03account/a`: dsnKey(DSNKey{ID: 7, Seq: 3, Queue: "account/a"}),
		`tr/\x00\x00\x00\x00\x00\x00\x00\aaccount/a`:                                legacyTrashKey(7, "account/a"),
		`x/all`:  suspendKey(ScopeAll),
		`xe/all`: holdEndKey(ScopeAll),
	} {
		name = strings.ReplaceAll(name, `\x07`, `\a`)
		if q := fmt.Sprintf("%q", key); q[1:len(q)-1] != name {
			t.Errorf("the key is %s, it was %s", q[1:len(q)-1], name)
		}
	}
	if *update {
		if err := os.WriteFile(goldenFile, []byte(got.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(goldenFile)
	if err != nil {
		t.Fatal(err)
	}
	if got.String() != string(want) {
		t.Errorf("rows are written otherwise than before.\nbefore:\n%s\nnow:\n%s", want, got.String())
	}
}
