package machine

import (
	"flag"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

var seed = flag.Uint64("seed", 1, "of commands that another node proposes")

// victim is a replica with some life behind it, to which no harm must come.
type victim struct {
	*replica
	next uint64
}

func newVictim(t *testing.T) *victim {
	v := &victim{newReplica(t, vfs.NewMem()), 1}
	key := make([]byte, 32)
	first := membership.Member{Node: "n1", Address: "192.0.2.1:2600", Key: key, Serial: "1", Until: math.MaxInt64 / 2}
	token := pki.TokenRecord{ID: "1", Hash: key, Expires: math.MaxInt64 / 2, Uses: 9}
	used := token
	used.Used = []pki.TokenUse{{Node: "n2", Key: key}}
	founding := entryOf(1, cmd(membership.Found{Cluster: "00c0ffee00c0ffee", Authority: []byte("pem"), First: first}), cmd(membership.PutToken{Token: token}),
		cmd(membership.Admit{Node: "n2", Address: "192.0.2.2:2600", Key: key, Serial: "2", Until: math.MaxInt64 / 2, Token: used}))
	for _, e := range append([][]byte{founding}, script(5, 150)...) {
		replies, _ := v.apply(v.next, e)
		for _, r := range replies[0] {
			if r.Err != nil && v.next == 1 {
				t.Fatal(r.Err)
			}
		}
		v.next++
	}
	return v
}

// takes gives the machine what another node proposes, as far as the leader lets it
// through. It is undone, or kept.
func (v *victim) takes(t *testing.T, c Command, keep bool) (passed bool) {
	entry := Header{Term: 1, Origin: 1, Seq: 1}.AppendTo(nil)
	entry = c.appendTo(entry)
	if _, _, err := Vet(entry, "n1"); err != nil {
		return false
	}
	defer func() {
		if p := recover(); p != nil {
			t.Fatalf("a command of kind %d makes all nodes panic: %v\nfields %x, beside %q", c.kind, p, c.fields, c.beside)
		}
	}()
	m, tx := *v.m, v.db.Begin()
	m.InLog = true
	if _, err := m.Apply(tx, Position{Index: v.next, Term: 1}, entry); err != nil {
		t.Fatalf("a command of kind %d stops all nodes: %v\nfields %x, beside %q", c.kind, err, c.fields, c.beside)
	}
	if !keep {
		tx.Discard()
		return true
	}
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	*v.m, v.next = m, v.next+1
	return true
}

// Whatever a broken or hostile member proposes: the leader refuses it, or all nodes can
// apply it and go on.
func FuzzCommandOfAnotherNode(f *testing.F) {
	for _, e := range script(7, 60) {
		_, cs, err := decode(e)
		if err != nil {
			f.Fatal(err)
		}
		for _, c := range cs {
			f.Add(uint64(c.kind), c.fields, c.beside)
		}
	}
	for kind, sample := range samples {
		f.Add(uint64(kind), kv.Encode(sample), []byte{})
	}
	var v *victim
	f.Fuzz(func(t *testing.T, kind uint64, fields, beside []byte) {
		if v == nil {
			v = newVictim(t)
		}
		v.takes(t, Command{kind: Kind(kind), version: commands[Kind(kind)].version, fields: fields, beside: beside}, false)
	})
}

func TestTheLeaderRefusesWhatNobodyCanRead(t *testing.T) {
	v := newVictim(t)
	defer v.close()
	for kind := range samples {
		for _, fields := range [][]byte{nil, {0xff}, kv.Encode("a text"), kv.Encode(map[int]int{999: 1})} {
			if v.takes(t, Command{kind: kind, version: commands[kind].version, fields: fields}, false) {
				t.Errorf("a command of kind %d with the fields %x went into the log", kind, fields)
			}
		}
	}
}

// The same with commands that can be read, and whose fields are anything at all; some of
// them leave rows behind, which the next ones meet.
func TestNoCommandStopsAllNodes(t *testing.T) {
	tier.NoRace(t)
	v := newVictim(t)
	defer v.close()
	rnd := rand.New(rand.NewPCG(*seed, 11))
	kinds := slices.Sorted(maps.Keys(samples))
	for range 300 {
		for _, kind := range kinds {
			fields := reflect.New(reflect.TypeOf(samples[kind]).Elem())
			wild(rnd, fields.Elem())
			if !v.takes(t, Command{kind: kind, version: commands[kind].version, fields: kv.Encode(fields.Interface()), beside: make([]byte, rnd.IntN(3)*200)}, rnd.IntN(4) == 0) {
				t.Fatalf("a command of kind %d is written and cannot be read: %+v", kind, fields)
			}
		}
	}
}

// wild gives a value what could be there, and what could not.
func wild(rnd *rand.Rand, v reflect.Value) {
	if rnd.IntN(5) == 0 {
		return
	}
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		wild(rnd, v.Elem())
	case reflect.Slice:
		n := rnd.IntN(4)
		if v.Type().Elem().Kind() == reflect.Uint8 { // mostly a fingerprint
			v.SetBytes(make([]byte, []int{0, 1, 32, 32}[n]))
			return
		}
		v.Set(reflect.MakeSlice(v.Type(), n, n))
		for i := range n {
			wild(rnd, v.Index(i))
		}
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		for range rnd.IntN(3) {
			key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
			wild(rnd, key)
			wild(rnd, value)
			v.SetMapIndex(key, value)
		}
	case reflect.Array:
		for i := range v.Len() {
			wild(rnd, v.Index(i))
		}
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[netip.Addr]() {
			v.Set(reflect.ValueOf([]netip.Addr{{}, netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("fe80::1%eth0"), netip.IPv6Unspecified()}[rnd.IntN(4)]))
			return
		}
		for i := range v.NumField() {
			if v.Type().Field(i).Tag.Get("cbor") != "-" {
				wild(rnd, v.Field(i))
			}
		}
	case reflect.String:
		all := []string{"account/a", "account/bb", "mailbox/a", "out/x.example", "all", "a", "bb", "r0@example.com", "n1", "n2", "n3", "192.0.2.2:2600", "192.0.2.3:2600", "1", "2", "a.example", "\xff\x00/", "account/", "/", "\x00", fmt.Sprint(rnd.Uint64())}
		v.SetString(all[rnd.IntN(len(all))])
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		all := []int64{1, 2, 7, -1, math.MaxInt64, math.MinInt64, 1 << 40, int64(rnd.Uint64())}
		v.SetInt(all[rnd.IntN(len(all))])
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		all := []uint64{1, 2, 3, 6, 250, math.MaxUint64, rnd.Uint64(), uint64(mail.NewID(1+rnd.Uint64N(150), rnd.IntN(3)))}
		v.SetUint(all[rnd.IntN(len(all))])
	default:
		panic("no value for " + v.Type().String())
	}
}
