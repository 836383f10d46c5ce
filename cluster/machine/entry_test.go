package machine

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"flag"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"

	"github.com/cockroachdb/pebble/v2/vfs"
)

var update = flag.Bool("update", false, "write testdata anew")

// samples holds a pointer to a payload of each command kind.
var samples = func() map[Kind]any {
	all := map[Kind]any{}
	for kind, r := range commands {
		all[kind] = reflect.New(r.payloadType).Interface()
	}
	return all
}()

// fillDistinct sets every field to a distinct value, so that adding, removing or renumbering a field changes the
// encoding. It skips the fields that without names as TYPE.FIELD.
func fillDistinct(v reflect.Value, n *int, without ...string) {
	*n++
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillDistinct(v.Elem(), n, without...)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillDistinct(v.Index(0), n, without...)
	case reflect.Array:
		for i := range v.Len() {
			fillDistinct(v.Index(i), n, without...)
		}
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[netip.Addr]() {
			v.Set(reflect.ValueOf(netip.AddrFrom4([4]byte{192, 0, 2, byte(*n)})))
			return
		}
		if v.Type() == reflect.TypeFor[netip.Prefix]() {
			v.Set(reflect.ValueOf(netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, byte(*n), 0}), 24)))
			return
		}
		for i := range v.NumField() {
			field := v.Type().Field(i)
			ignored := v.Type() == reflect.TypeFor[directory.Account]() && field.Name == "MovedIn" // by all commands
			if field.Tag.Get("cbor") != "-" && !ignored && !slices.Contains(without, v.Type().String()+"."+field.Name) {
				fillDistinct(v.Field(i), n, without...)
			}
		}
	case reflect.String:
		v.SetString(fmt.Sprintf("s%d", *n))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(int64(*n))
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fillDistinct(key, n, without...)
		fillDistinct(value, n, without...)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(uint64(*n))
	default:
		panic("no sample of " + v.Type().String())
	}
}

// billingFields need a finalized upgrade.
var billingFields = []string{"directory.Account.Name", "directory.Account.Reference", "directory.Account.Note",
	"directory.PutAccounts.Exchange", "directory.PutAccount.Sync"}

const goldenFile = "testdata/commands.golden"

// Encoded commands are stored in logs on disk, so an accidental change of the encoding makes a node stop at its own
// log. If this test fails because you added a field with a new number, raise the command's payload version and run
// with -update, after copying its old line to commands_previous.golden. Any other change needs a new command kind.
func TestTheEncodingOfCommandsDoesNotChange(t *testing.T) {
	var got strings.Builder
	for _, kind := range slices.Sorted(maps.Keys(commands)) {
		sample, n := samples[kind], 0
		without := []string{"nexthop.Route.MaxMessages", "nexthop.Route.MaxConnections"}          // keeps the released lines; package directory tests their keys
		without = append(without, "spool.Recipient.Deferral", "spool.Message.Authenticated")      // no command carries them
		without = append(without, "spool.Message.OriginalTo", "history.Forward.Skipped")          // the recorded logs have their keys
		without = append(without, "relay.Forward.Group")                                          // keeps the released lines of the restore commands
		without = append(without, "mail.Recipient.Forwarding", "spool.Recipient.Forwarding")      // the recorded logs have their keys
		without = append(without, "directory.Account.WhenFull", "directory.Limits.DeferWhenFull") // keeps the released lines
		without = append(without, "directory.Limits.DeletedOffset")                               // see TestOnlyAChangedLimitForDeletedMailNeedsAFinalizedUpgrade
		without = append(without, "spool.Deferral.SilentSince")                                   // keeps the released lines
		without = append(without, "spool.Deferral.Rejection", "spool.Rejection.IsPartial")        // likewise
		without = append(without, "spool.SetProblem.Since")                                       // likewise
		without = append(without, "spool.DiscardDSN.Reported")                                    // keeps the released line

		without = append(without, "relay.Forward.Bindings", "relay.PutForward.Bindings")                                                            // the recorded logs have their keys
		without = append(without, "relay.PutForward.Resumed")                                                                                       // likewise
		without = append(without, "history.Forward.Hops")                                                                                           // keeps the released lines
		without = append(without, "spool.Deferral.History", "spool.Progress.Refusals")                                                              // the recorded logs have their keys
		without = append(without, "spool.Progress.WasCutOff", "spool.Settle.Recalls", "spool.SettleWithTrash.Recalls", "spool.ActiveClaim.Recalls") // likewise
		without = append(without, "spool.RouteState.FastRetryAt", "spool.RouteState.Refusals")                                                      // no command carries them
		without = append(without, "spool.Progress.Concurrency", "spool.Progress.IsPaused", "spool.RouteState.Concurrency")                          // package spool tests their keys

		without = append(without, "move.Report.ProblemCause", "move.Progress.ProblemCause")                   // keeps the released lines
		without = append(without, "history.Attempt.Cause", "history.Decision.Cause")                          // package history tests their keys
		without = append(without, "history.Headers.From")                                                     // package history tests its key
		without = append(without, "history.Arrival.Fingerprint", "history.Decision.HasFingerprint")           // likewise
		without = append(without, "directory.AuditRecord.Batch")                                              // no command carries it
		without = append(without, "spool.Finish.Fault", "spool.Attempt.Fault", "spool.RecipientResult.Fault") // the recorded logs have their keys
		without = append(without, "spool.Rejection.Info", "relay.RejectionCount.StoredCause")                 // likewise
		without = append(without, "spool.RouteState.LastFault", "spool.Recipient.LastFault")                  // no command carries them
		without = append(without, "spool.Hold.Rule")                                                          // package spool tests its key
		without = append(without, "events.Attempt.Cause")                                                     // package events tests its key

		// These keep the released line.
		without = append(without, "folders.StartExport.Selection", "folders.StartExport.Queues", "folders.StartExport.Reason")

		// Package directory tests these keys.
		without = append(without, billingFields...)
		without = append(without, "nexthop.Route.FormerHosts")
		without = append(without, "directory.EventDetails.Tunnel", "directory.EventDetails.Networks", "directory.EventDetails.Unnamed")
		without = append(without, "directory.EventDetails.TunnelEnds")

		without = append(without, "directory.Account.OutageNotice", "directory.Limits.OutageDelay") // keeps the released lines
		without = append(without, "spool.RouteState.Downtime")                                      // no command carries it
		without = append(without, "spool.Result.Unconfirmed")                                       // keeps the released lines
		if commands[kind].protocol < messageProtocol {
			without = append(without, messageOnlyFields...)
		}
		fillDistinct(reflect.ValueOf(sample).Elem(), &n, without...)
		c := Command{kind: kind, version: commands[kind].version, payload: kv.Encode(sample), data: []byte("beside")}
		fmt.Fprintf(&got, "%d %T %x\n", kind, sample, c.appendTo(Header{0x0102030405060708, 2, 3, 4, 0}.AppendTo(nil)))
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
		t.Errorf("commands are written otherwise than before.\nbefore:\n%s\nnow:\n%s", want, got.String())
	}
	for line := range strings.Lines(string(want)) { // the stored encodings must still decode
		var kind Kind
		var name, digits string
		if _, err := fmt.Sscan(line, &kind, &name, &digits); err != nil {
			t.Fatal(err)
		}
		data, err := hex.DecodeString(digits)
		if err != nil {
			t.Fatal(err)
		}
		h, cs, err := decodeEntry(data)
		if err != nil || h.At != 0x0102030405060708 || len(cs) != 1 || cs[0].kind != kind || string(cs[0].data) != "beside" {
			t.Errorf("%s: %d, %+v, %v", name, h.At, cs, err)
			continue
		}
		decoded := reflect.New(reflect.TypeOf(samples[kind]).Elem())
		if err := kv.Decode(cs[0].payload, decoded.Interface()); err != nil || !reflect.DeepEqual(decoded.Interface(), samples[kind]) {
			t.Errorf("%s came back as %+v, %v", name, decoded.Elem(), err)
		}
	}
}

// A command that has gained a field keeps its previous encoding while that field is unused, and old logs still
// decode. The file holds the lines that -update has replaced in goldenFile.
func TestExtendedCommandsKeepTheirPreviousEncoding(t *testing.T) {
	previous, err := os.ReadFile("testdata/commands_previous.golden")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(previous)) {
		var kind Kind
		var name string
		var data []byte
		if _, err := fmt.Sscanf(line, "%d %s %x", &kind, &name, &data); err != nil {
			t.Fatal(err)
		}
		h, cs, err := decodeEntry(data)
		if err != nil || len(cs) != 1 {
			t.Fatalf("%s: %+v, %v", name, cs, err)
		}
		payload := reflect.New(commands[kind].payloadType)
		if err := kv.Decode(cs[0].payload, payload.Interface()); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		value := payload.Elem().Interface()
		c := Command{kind: kind, version: cs[0].version, payload: kv.Encode(value), data: cs[0].data}
		if got := c.appendTo(h.AppendTo(nil)); !bytes.Equal(got, data) {
			t.Errorf("%s is encoded as %x", name, got)
		}
	}
}

// Logs may contain entries from older builds, whose header has only the time.
func TestAnEntryOfTheFirstVersionCountsInAnyTerm(t *testing.T) {
	at := mail.At(time.Now())
	first := append(binary.BigEndian.AppendUint64([]byte{entryVersion1}, uint64(at)), entryOf(at, accountCmd("a", 1000))[HeaderBytes:]...)
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	replies, _ := r.apply(1, first)
	if len(replies[0]) != 1 || replies[0][0].Err != nil || r.m.Now() != at {
		t.Errorf("replies %+v at %d, want one at %d", replies, r.m.Now(), at)
	}
}

// An entry that was sent to the leader of another term changes only the machine time, wherever it appears in the
// log. Its proposer has resent the commands by then.
func TestEntryOfAnotherTermIsSkipped(t *testing.T) {
	at := mail.At(time.Now())
	e := Header{At: at, Term: 3, Origin: 7, Seq: 9}.AppendTo(nil)
	c := accountCmd("a", 1000)
	e = c.appendTo(e)
	for term, stale := range map[uint64]bool{2: true, 3: false, 4: true} {
		r := newReplica(t, vfs.NewMem())
		tx := r.db.Begin()
		done, err := r.m.Apply(tx, Position{Index: 5, Term: term}, e)
		if err == nil {
			err = tx.Commit()
		}
		a, aerr := directory.Reader{R: r.db}.Account("a")
		if err != nil || aerr != nil || done.Stale != stale || (a == nil) != stale || done.Origin != 7 || done.Seq != 9 || r.m.Applied() != 5 {
			t.Errorf("in term %d: %+v, account %v, applied %d, %v, %v", term, done, a, r.m.Applied(), err, aerr)
		}
		r.close()
	}
}

func TestAnEntryHasOneFormAndBounds(t *testing.T) {
	var many []Command
	for range MaxCommands + 1 {
		many = append(many, Command{kind: 8, version: 1})
	}
	if _, _, err := decodeEntry(entryOf(1, many...)); err == nil {
		t.Errorf("%d commands in one entry were taken", len(many))
	}
	if _, cs, err := decodeEntry(entryOf(1, many[1:]...)); err != nil || len(cs) != MaxCommands {
		t.Errorf("%d commands: %d, %v", MaxCommands, len(cs), err)
	}
	entry := entryOf(mail.Time(7), mailCmd("body", "account/a"), accountCmd("a", 1))
	for n := range len(entry) {
		h, cs, err := decodeEntry(entry[:n])
		if err == nil && !bytes.Equal(entryOf(h.At, cs...), entry[:n]) {
			t.Errorf("the first %d bytes of an entry were taken for another", n)
		}
	}
}

func FuzzDecodeEntry(f *testing.F) {
	f.Add([]byte{})
	f.Add(entryOf(1))
	f.Add(entryOf(1, mailCmd("body", "account/a"), cmd(spool.Expire{Limit: 1})))
	f.Add(append(entryOf(1), bytes.Repeat([]byte{0xff}, 40)...))
	f.Add(append(entryOf(1), 1, 1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1))
	f.Fuzz(func(t *testing.T, data []byte) {
		h, cs, err := decodeEntry(data)
		if err != nil {
			return
		}
		if len(cs) > MaxCommands {
			t.Fatalf("%d commands", len(cs))
		}
		size := 0
		for _, c := range cs {
			size += len(c.payload) + len(c.data)
		}
		if size > len(data) {
			t.Fatalf("%d bytes of commands out of %d", size, len(data))
		}
		again, cs2, err := decodeEntry(entryOf(h.At, cs...))
		if err != nil || again.At != h.At || len(cs2) != len(cs) {
			t.Fatalf("not stable: %v", err)
		}
	})
}

func (c *Command) appendTo(b []byte) []byte { return append(c.appendHead(b), c.data...) }
