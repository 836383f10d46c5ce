package machine

import (
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/filter/learned"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func domainCmd(login, domain string) Command {
	return cmd(directory.PutDomains{By: "test", Items: []directory.PutDomain{{IfVersion: directory.AnyVersion,
		Domain: directory.Domain{Name: mail.Domain(domain), Login: mail.Login(login)}}}})
}

// teach lets the filter know piet@a.example, of account a.
func teach(at mail.Time) []Command {
	return []Command{
		cmd(learned.Change{By: "op", Domain: "a.example", Replace: true, Add: []string{"listed"}}),
		cmd(learned.Learn{
			Attempts:  []learned.Attempt{{Login: "a", Who: "192.0.2.0/24", Met: learned.Met{First: at, Last: at, Passed: at}}},
			Addresses: []learned.Address{{Login: "a", Domain: "a.example", Local: "piet", Heard: learned.Heard{Standing: learned.Unknown, Since: at, Last: at}}},
			Taught:    []learned.Taught{{Login: "a", Marks: []uint64{1}, Spam: true}},
		}),
	}
}

// knows says what is known of a.example and its account.
func (r *replica) knows(login mail.Login) (known struct {
	listed, heard, met, taught bool
}) {
	r.t.Helper()
	rows := learned.Reader{R: r.db}
	piet, err := rows.Recipient(login, "piet@a.example", r.m.Now())
	if err != nil {
		r.t.Fatal(err)
	}
	listed, _ := rows.Recipient(login, "listed@a.example", r.m.Now())
	met, _ := rows.Met(login, "192.0.2.0/24", r.m.Now())
	var words learned.Words
	if err := words.Follow(rows, login); err != nil {
		r.t.Fatal(err)
	}
	spam, _ := words.Count(1)
	known.listed, known.heard, known.met, known.taught = listed.Listed, piet.Heard.Standing == learned.Unknown, met.First != 0, spam == 1
	return known
}

func TestAnAccountOfTheSameNameInheritsNothing(t *testing.T) {
	at := mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	r.apply(1, entryOf(at, append([]Command{accountCmd("a", 0), accountCmd("bb", 0), domainCmd("a", "a.example")}, teach(at)...)...))
	if k := r.knows("a"); !k.listed || !k.heard || !k.met || !k.taught {
		t.Fatalf("%+v", k)
	}
	r.apply(2, entryOf(at, cmd(directory.RemoveDomain{Name: "a.example"}), cmd(directory.RemoveAccount{Login: "a"})),
		entryOf(at, accountCmd("a", 0), domainCmd("a", "a.example")))
	if k := r.knows("a"); k.listed || k.heard || k.met || k.taught {
		t.Errorf("%+v", k)
	}
}

func TestADomainThatChangesHandsTakesNoListAlong(t *testing.T) {
	at := mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	r.apply(1, entryOf(at, append([]Command{accountCmd("a", 0), accountCmd("bb", 0), domainCmd("a", "a.example")}, teach(at)...)...))
	r.apply(2, entryOf(at, domainCmd("A", "A.example"))) // says the same as before
	if k := r.knows("a"); !k.listed || !k.heard {
		t.Errorf("%+v", k)
	}
	r.apply(3, entryOf(at, domainCmd("bb", "a.example")))
	for _, login := range []mail.Login{"a", "bb"} {
		if k := r.knows(login); k.listed || k.heard {
			t.Errorf("%s: %+v", login, k)
		}
	}
	if k := r.knows("a"); !k.met || !k.taught {
		t.Errorf("what is the account's own went with the domain: %+v", k)
	}
}

func TestWhatIsRememberedOutlivesACrash(t *testing.T) {
	at := mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))
	log := [][]byte{entryOf(at, accountCmd("a", 0), domainCmd("a", "a.example")), entryOf(at, teach(at)...)}
	r := newReplica(t, vfs.NewCrashableMem())
	r.apply(1, log...)
	before := r.hash()
	if err := r.db.Flush(); err != nil {
		t.Fatal(err)
	}
	r = r.cut(1)
	defer r.close()
	r.apply(1, log...) // the log brings all of it again
	if k := r.knows("a"); !k.listed || !k.heard || !k.met || !k.taught || r.hash() != before {
		t.Errorf("%+v", k)
	}
}

func TestTheWayBackForgetsWhatTheFilterKnew(t *testing.T) {
	at := mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	r.apply(1, entryOf(at, append([]Command{accountCmd("a", 0), domainCmd("a", "a.example")}, teach(at)...)...))
	newer := func() bool {
		tx := r.db.Begin()
		defer tx.Discard()
		is, err := r.m.HasNewer(tx)
		if err != nil {
			t.Fatal(err)
		}
		return is
	}
	if !newer() {
		t.Error("the release before could start on rows that it does not know")
	}
	r.apply(2, entryOf(at, cmd(StepBack{Most: BackRows})))
	if newer() {
		t.Error("there still are such rows")
	}
}
