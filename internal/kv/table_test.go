package kv

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

type counter struct {
	Name  string `cbor:"-"`
	Value int    `cbor:"1,keyasint"`
}

// newCounters returns a table with the records a, c and e, the damaged records b and d, and neighbors on both sides.
func newCounters(t *testing.T) (Table[counter], Tx) {
	s, err := Open("db", Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	tx := s.Begin()
	t.Cleanup(func() { tx.Discard(); s.Close() })
	table := Table[counter]{
		Prefix:      "c/",
		FromKey:     func(c *counter, name []byte) { c.Name = string(name) },
		DecodeError: func(key []byte, _ error) error { return fmt.Errorf("damaged %s", key) },
	}
	for i, key := range []string{"c", "c/a", "c/c", "c/e", "c0"} {
		err = errors.Join(err, table.Put(tx, []byte(key), counter{Value: i}))
	}
	unknownField := Encode(map[int]int{1: 7, 2: 7})
	if err := errors.Join(err, tx.Set([]byte("c/b"), unknownField), tx.Set([]byte("c/d"), nil)); err != nil {
		t.Fatal(err)
	}
	return table, tx
}

// expect returns a function that compares a call's printed results with want.
func expect(t *testing.T, want string) func(any, error) {
	return func(value any, err error) {
		t.Helper()
		if got := fmt.Sprintf("%v, %v", value, err); got != want {
			t.Errorf("got %s; want %s", got, want)
		}
	}
}

func TestTableGet(t *testing.T) {
	table, tx := newCounters(t)
	expect(t, "[161 1 2], <nil>")(tx.Get([]byte("c/c")))
	expect(t, "&{c 2}, <nil>")(table.Get(tx, []byte("c/c")))
	expect(t, "<nil>, <nil>")(table.Get(tx, []byte("c/x")))
	expect(t, "<nil>, damaged c/b")(table.Get(tx, []byte("c/b")))
	expect(t, "{c 2}, <nil>")(table.GetOrZero(tx, []byte("c/c")))
	expect(t, "{ 0}, damaged c/d")(table.GetOrZero(tx, []byte("c/d")))

	table.DecodeError = nil
	expect(t, "<nil>, <nil>")(table.Get(tx, []byte("c/b")))
	expect(t, "{ 0}, <nil>")(table.GetOrZero(tx, []byte("c/b")))
}

func TestTableScanSkipsDamagedRecords(t *testing.T) {
	table, tx := newCounters(t)
	expect(t, "[{a 1} {c 2} {e 3}], damaged c/d")(table.List(tx))

	var err error
	rest := slices.Collect(table.ScanAfter(tx, "d", &err))
	expect(t, "[{e 3}], <nil>")(rest, err)

	var last counter
	for last = range table.ScanAfter(tx, "", &err) {
		if last.Name == "c" {
			break
		}
	}
	expect(t, "{c 2}, damaged c/b")(last, err)

	table.DecodeError = nil
	expect(t, "[{a 1} {c 2} {e 3}], <nil>")(table.List(tx))
}

func TestDeleteStaysWithinPrefixAndLimit(t *testing.T) {
	table, tx := newCounters(t)
	expect(t, "2, <nil>")(DeleteFirst(tx, Prefix("c/"), 2))
	expect(t, "[{c 2} {e 3}], damaged c/d")(table.List(tx))
	expect(t, "true, <nil>")(Any(tx, Prefix("c/")))
	if err := DeletePrefix(tx, []byte("c/")); err != nil {
		t.Fatal(err)
	}
	expect(t, "false, <nil>")(Any(tx, Prefix("c/")))
	keys, err := Keys(tx, Prefix("c"), NoLimit)
	expect(t, "[c c0], <nil>")(fmt.Sprintf("%s", keys), err)
}

// failingScan ends every scan with a read error.
type failingScan struct{ Tx }

func (f failingScan) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		f.Tx.Scan(lower, upper, err)(yield)
		*err = errors.New("read error")
	}
}

func TestReadErrorTakesPrecedenceAndPreventsDeletion(t *testing.T) {
	table, tx := newCounters(t)
	expect(t, "5, read error")(DeleteFirst(failingScan{tx}, Prefix("c/"), NoLimit))
	expect(t, "[{a 1} {c 2} {e 3}], read error")(table.List(failingScan{tx}))
}
