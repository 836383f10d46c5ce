package machine

import (
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

const outQueue = "out/example.com"

// logged is a command in a log entry.
type logged struct {
	fields any
	beside string
}

func enqueueFor(queue spool.QueueName, size int64, staged spool.BodyID) spool.Enqueue {
	return spool.Enqueue{Size: size, Staged: staged, Targets: []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: "a@example.com"}}}}}
}

func small(queue spool.QueueName, body string) logged {
	return logged{enqueueFor(queue, int64(len(body)), 0), body}
}

// replayed salvages an empty state with damaged accounts. Entry 1 creates the account "small" with a quota of
// 128 KiB, and the given entries follow it.
func replayed(t *testing.T, log ...[]logged) spool.Reader {
	account := directory.PutAccounts{By: "test", Items: []directory.PutAccount{{Account: directory.Account{Login: "small", Quota: 1 << 17}}}}
	var entries [][]byte
	for _, all := range append([][]logged{{{fields: account}}}, log...) {
		var commands []*Command
		for _, l := range all {
			c, err := New(l.fields, []byte(l.beside))
			if err != nil {
				t.Fatal(err)
			}
			commands = append(commands, &c)
		}
		entry, _ := Join(commands)
		Header{At: 1}.AppendTo(entry[:0])
		entries = append(entries, entry)
	}
	db, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 10, MemTableBytes: 1 << 18, Logger: pebble.DefaultLogger})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	s, err := NewSalvage(kv.Direct{Store: db}, kv.Gaps{{Range: kv.Prefix("A/")}}, 0, func(f spool.Finding) { t.Logf("%+v", f) })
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
	return spool.Reader{R: db}
}

// checkQueue compares the bodies in a queue with want. Those of held messages are followed by " held".
func checkQueue(t *testing.T, r spool.Reader, queue spool.QueueName, want ...string) {
	t.Helper()
	var got []string
	var err error
	for m := range r.Messages(queue, 0, &err) {
		body, err := r.Open(&m)
		if err != nil {
			t.Fatal(err)
		}
		data, _ := io.ReadAll(body)
		if m.Hold != nil {
			data = append(data, " held"...)
		}
		got = append(got, string(data))
	}
	if slices.Sort(got); err != nil || !slices.Equal(got, want) {
		t.Errorf("%s has %q, want %q: %v", queue, got, want, err)
	}
}

// Entry 2 begins with a message whose result differs from the original one. Later entries use the original IDs.
func TestSalvageDoesNotConfuseMessagesWhoseIDsShift(t *testing.T) {
	for name, c := range map[string]struct {
		account spool.QueueName // of the first message
		taken   int             // IDs that it took originally
	}{"now rejected": {"account/lost", 1}, "now accepted": {"account/small", 0}} {
		t.Run(name, func(t *testing.T) {
			id := func(place int) mail.ID { return mail.NewID(2, c.taken+place) }
			remove := spool.Act{Action: spool.ActRemove, Items: []spool.Item{{Queue: outQueue, ID: id(1)}}, By: "test"}
			r := replayed(t,
				[]logged{small(c.account, "x"), small(outQueue, "a"), small(outQueue, "b"), small(outQueue, "c"),
					{spool.Stage{}, "d"}, {spool.Stage{}, "e"}, {spool.Stage{}, "f"}},
				[]logged{{remove, ""}, {spool.Stage{Body: id(3), N: 1}, "D"}, {spool.Stage{Body: id(5), N: 1}, "F"}},
				[]logged{{enqueueFor(outQueue, 2, id(3)), ""}},
				[]logged{{Arrive{Message: spool.EnqueueFiltered{Enqueue: enqueueFor(outQueue, 1, id(4))}}, ""}},
				[]logged{{enqueueFor(outQueue, 2, id(5)), ""}})
			checkQueue(t, r, outQueue, "a held", "b held", "c held", "dD", "e", "fF")
		})
	}
}

func TestSalvageHoldsMailAboveALimitThatMayBeOutdated(t *testing.T) {
	carry := func(sent *relay.Submission) Carry {
		return Carry{Message: spool.EnqueueFiltered{Enqueue: enqueueFor(outQueue, 1, 0)}, Sent: sent}
	}
	sent := carry(&relay.Submission{Client: relay.Client{Login: "small"}, Recipients: 1, AccountDomain: "small.example", Plan: relay.Plan{Messages: 1}})
	ruled := Ruled{Message: Mirrored{Carry: carry(nil)}, Marks: []rulebook.Mark{{ID: 1, Targets: []int{0}}}}
	rule := rulebook.Add{Terms: rulebook.Terms{Action: rulebook.Limit, Rate: 1, Period: time.Hour}, By: "test", Reason: "test"}
	t.Run("rule beside a hold rule", func(t *testing.T) {
		const mailbox = "mailbox/small"
		hold := rulebook.Add{Terms: rulebook.Terms{Action: rulebook.Hold}, By: "test", Reason: "test"}
		both := Ruled{Marks: []rulebook.Mark{{ID: 1, Targets: []int{0}}, {ID: 2, Targets: []int{0}}}}
		both.Message.Carry.Message.Enqueue = enqueueFor(mailbox, 1, 0)
		checkQueue(t, replayed(t, []logged{{rule, ""}, {hold, ""}}, []logged{{both, "a"}}, []logged{{both, "b"}}), mailbox, "a held", "b held")
	})
	for name, fields := range map[string]any{"sending limit": sent, "rule": ruled} {
		t.Run(name, func(t *testing.T) {
			r := replayed(t, []logged{{rule, ""}}, []logged{{fields, "a"}}, []logged{{fields, "b"}})
			checkQueue(t, r, outQueue, "a", "b held")
		})
	}
	t.Run("quota", func(t *testing.T) {
		large := string(make([]byte, 80<<10))
		r := replayed(t, []logged{small("account/small", large)}, []logged{small("account/small", large), small(outQueue, "shifted")})
		checkQueue(t, r, outQueue, "shifted held")
	})
}

// The first message may have been rejected originally, so that the UIDs meant other messages.
func TestSalvageDeletesNoMessageByUID(t *testing.T) {
	add := func(folder folders.FolderID, body string) []logged {
		return []logged{{folders.Append{Login: "small", Folder: folder, Size: 1}, body}}
	}
	uid := func(n folders.UID) folders.Selection {
		return folders.Selection{Login: "small", Folder: folders.Inbox, UIDs: []folders.UID{n}}
	}
	r := replayed(t, []logged{{folders.Index{Login: "small", Cluster: "test", Limit: folders.MaxIndexBatch}, ""}},
		add(folders.Inbox, "a"), add(folders.Inbox, "b"), add(99, "c"),
		[]logged{{folders.Delete{Selection: uid(1), By: "test"}, ""}},
		[]logged{{folders.Manage{Login: "small", Op: folders.Create, Name: "Other"}, ""}, {folders.Transfer{Selection: uid(2), To: folders.Waiting + 1, Move: true}, ""}},
		[]logged{{folders.StoreFlags{Selection: uid(2), Op: folders.FlagsAdd, FlagSet: folders.FlagSet{Flags: folders.Deleted | folders.Seen}}, ""}})
	checkQueue(t, r, spool.MailboxQueue("small"), "a", "b", "c")
	if e, _, err := (folders.Reader{R: r.R}).Entry("small", folders.Inbox, 2); err != nil || e.FlagSet.Flags != folders.Seen {
		t.Errorf("the flags are %v: %v", e.FlagSet.Flags, err)
	}
}

// Originally the account may have been empty, and its login may have gone to another customer.
func TestSalvageLocksAnAccountThatItCannotRemove(t *testing.T) {
	password := credentials.Put{By: "test", Items: []credentials.Item{{Login: "small", Hash: "$1$hash"}}}
	r := replayed(t, []logged{small("account/small", "a")}, []logged{{directory.RemoveAccount{Login: "small", By: "test"}, ""}}, []logged{{password, ""}})
	secret, err := credentials.Reader{R: r.R}.Secret(relay.Client{Login: "small"})
	if q, _, _ := r.Queue("account/small"); err != nil || secret != nil || q.Hold == nil {
		t.Errorf("the password is %v, the hold is %v: %v", secret, q.Hold, err)
	}
}
