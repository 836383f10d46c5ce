package machine

import (
	"errors"
	"io"
	"slices"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Entry 2 begins with a message whose result differs from the original one. Later entries use the original IDs.
func TestSalvageDoesNotConfuseMessagesWhoseIDsShift(t *testing.T) {
	const queue = "out/example.com"
	command := func(fields any, beside string) *Command {
		c, err := New(fields, []byte(beside))
		if err != nil {
			t.Fatal(err)
		}
		return &c
	}
	enqueue := func(queue spool.QueueName, size int64, staged spool.BodyID) spool.Enqueue {
		return spool.Enqueue{Size: size, Staged: staged, Targets: []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: "a@example.com"}}}}}
	}
	for name, c := range map[string]struct {
		account spool.QueueName // of the first message
		taken   int             // IDs that it took originally
	}{"now rejected": {"account/lost", 1}, "now accepted": {"account/full", 0}} {
		t.Run(name, func(t *testing.T) {
			id := func(place int) mail.ID { return mail.NewID(2, c.taken+place) }
			remove := spool.Act{Action: spool.ActRemove, Items: []spool.Item{{Queue: queue, ID: id(1)}}, By: "test"}
			var entries [][]byte
			for _, commands := range [][]*Command{
				{command(directory.PutAccounts{By: "test", Items: []directory.PutAccount{{Account: directory.Account{Login: "full", Quota: 1 << 20}}}}, "")},
				{command(enqueue(c.account, 1, 0), "x"), command(enqueue(queue, 1, 0), "a"), command(enqueue(queue, 1, 0), "b"), command(enqueue(queue, 1, 0), "c"),
					command(spool.Stage{}, "d"), command(spool.Stage{}, "e")},
				{command(remove, ""), command(spool.Stage{Body: id(3), N: 1}, "D"), command(spool.Stage{Body: id(4), N: 1}, "E")},
				{command(enqueue(queue, 2, id(3)), "")},
				{command(enqueue(queue, 2, id(4)), "")},
			} {
				entry, _ := Join(commands)
				Header{At: 1}.AppendTo(entry[:0])
				entries = append(entries, entry)
			}
			db, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 10, MemTableBytes: 1 << 18, Logger: pebble.DefaultLogger})
			if err != nil {
				t.Fatal(err)
			}
			defer db.Close()
			s, err := NewSalvage(kv.Direct{Store: db}, kv.Gaps{{Range: kv.Prefix("A/")}}, 0, func(spool.Finding) {})
			if err != nil {
				t.Fatal(err)
			}
			s.LastEntry = uint64(len(entries))
			s.Entry = func(i uint64) (Position, []byte, bool) { return Position{Index: i, Term: 1}, entries[i-1], true }
			for i, entry := range entries {
				err = errors.Join(err, s.Replay(Position{Index: uint64(i + 1), Term: 1}, entry))
			}
			if err = errors.Join(err, s.Finish(1)); err != nil {
				t.Fatal(err)
			}
			var got []string
			r := spool.Reader{R: db}
			for m := range r.Messages(queue, 0, &err) {
				body, openErr := r.Open(&m)
				if openErr != nil {
					t.Fatal(openErr)
				}
				data, _ := io.ReadAll(body)
				if got = append(got, string(data)); (m.Hold != nil) != (len(data) == 1) {
					t.Errorf("the hold of %q is %v", data, m.Hold)
				}
			}
			if want := []string{"a", "b", "c", "dD", "eE"}; err != nil || !slices.Equal(got, want) {
				t.Errorf("the queue has %q, want %q: %v", got, want, err)
			}
		})
	}
}
