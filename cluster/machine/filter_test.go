package machine

import (
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/filter/learned"
	"bsmtpd/mail"
	"bsmtpd/test/crashfs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func domainCmd(login, domain string) Command {
	return cmd(directory.PutDomains{By: "test", Items: []directory.PutDomain{{IfVersion: directory.AnyVersion,
		Domain: directory.Domain{Name: mail.Domain(domain), Login: mail.Login(login)}}}})
}

// trainingCmds returns commands that give account a a recipient list, a greylist entry, a training sample and a
// cached result for piet@a.example.
func trainingCmds(at mail.Time) []Command {
	return []Command{
		cmd(learned.ChangeRecipients{By: "op", Domain: "a.example", Replace: true, Add: []string{"listed"}}),
		cmd(learned.Learn{
			Greylist:   []learned.GreylistUpdate{{Login: "a", Sender: "192.0.2.0/24", Entry: learned.GreylistEntry{FirstSeen: at, LastSeen: at, PassedAt: at}}},
			Recipients: []learned.RecipientUpdate{{Login: "a", Domain: "a.example", Local: "piet", Verification: learned.Verification{Status: learned.Unknown, Since: at, Last: at}}},
			Samples:    []learned.Sample{{Login: "a", Tokens: []uint64{1}, Spam: true}},
		}),
	}
}

// learnedState reports which of the records written by trainingCmds exist for an account.
func (r *replica) learnedState(login mail.Login) (known struct {
	listed, cached, greylisted, trained bool
}) {
	r.t.Helper()
	reader := learned.Reader{R: r.db}
	piet, err := reader.Recipient(login, "piet@a.example", r.m.Now())
	if err != nil {
		r.t.Fatal(err)
	}
	listed, _ := reader.Recipient(login, "listed@a.example", r.m.Now())
	greylisted, _ := reader.GreylistEntry(login, "192.0.2.0/24", r.m.Now())
	var tokens learned.TokenCache
	if err := tokens.Sync(reader, login); err != nil {
		r.t.Fatal(err)
	}
	spam, _ := tokens.Count(1)
	known.listed, known.cached, known.greylisted, known.trained = listed.Listed, piet.Verification.Status == learned.Unknown, greylisted.FirstSeen != 0, spam == 1
	return known
}

func TestAnAccountOfTheSameNameInheritsNothing(t *testing.T) {
	at := mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	r.apply(1, entryOf(at, append([]Command{accountCmd("a", 0), accountCmd("bb", 0), domainCmd("a", "a.example")}, trainingCmds(at)...)...))
	if k := r.learnedState("a"); !k.listed || !k.cached || !k.greylisted || !k.trained {
		t.Fatalf("%+v", k)
	}
	r.apply(2, entryOf(at, cmd(directory.RemoveDomain{Name: "a.example"}), cmd(directory.RemoveAccount{Login: "a"})),
		entryOf(at, accountCmd("a", 0), domainCmd("a", "a.example")))
	if k := r.learnedState("a"); k.listed || k.cached || k.greylisted || k.trained {
		t.Errorf("%+v", k)
	}
}

func TestMovedDomainLosesItsRecipientList(t *testing.T) {
	at := mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	r.apply(1, entryOf(at, append([]Command{accountCmd("a", 0), accountCmd("bb", 0), domainCmd("a", "a.example")}, trainingCmds(at)...)...))
	r.apply(2, entryOf(at, domainCmd("A", "A.example"))) // same owner and domain after normalization
	if k := r.learnedState("a"); !k.listed || !k.cached {
		t.Errorf("%+v", k)
	}
	r.apply(3, entryOf(at, domainCmd("bb", "a.example")))
	for _, login := range []mail.Login{"a", "bb"} {
		if k := r.learnedState(login); k.listed || k.cached {
			t.Errorf("%s: %+v", login, k)
		}
	}
	if k := r.learnedState("a"); !k.greylisted || !k.trained {
		t.Errorf("what is the account's own went with the domain: %+v", k)
	}
}

func TestLearnedStateSurvivesCrash(t *testing.T) {
	at := mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))
	log := [][]byte{entryOf(at, accountCmd("a", 0), domainCmd("a", "a.example")), entryOf(at, trainingCmds(at)...)}
	r := newReplica(t, crashfs.New())
	r.apply(1, log...)
	before := r.hash()
	if err := r.db.Flush(); err != nil {
		t.Fatal(err)
	}
	r = r.crashAndRestart(1)
	defer r.close()
	r.apply(1, log...) // replay the whole log
	if k := r.learnedState("a"); !k.listed || !k.cached || !k.greylisted || !k.trained || r.hash() != before {
		t.Errorf("%+v", k)
	}
}
