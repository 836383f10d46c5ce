package machine

import (
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/membership"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestEveryKindSaysSinceWhen(t *testing.T) {
	newest := FirstStamped // the version of the entries themselves
	for kind, r := range commands {
		if r.level < 1 || r.level > Speaks {
			t.Errorf("kind %d is known since level %d; this build speaks %d", kind, r.level, Speaks)
		}
		newest = max(newest, r.level)
	}
	for _, s := range policy.All() {
		newest = max(newest, s.Since)
	}
	newest = max(newest, Level(spool.Finish{PrevAttempt: 1}), Level(domainOfKind("a.example", directory.KindMailbox)))
	newest = max(newest, Level(directory.PutAccounts{RouteBy: directory.RouteByCustomer}))
	newest = max(newest, spool.WordingVersion)
	if newest != Speaks {
		t.Errorf("this build speaks %d, and what is newest in it is of level %d", Speaks, newest)
	}
}

// A setting of later is for builds that know it: an older one has no such row, and would go on
// with others than the rest.
func TestASettingOfLaterWaitsForAllNodes(t *testing.T) {
	spam, macros := policy.Put{Set: policy.Settings{"spam": "reject"}}, policy.Put{Set: policy.Settings{"spam": "reject", "old-macros": ""}}
	for _, c := range []struct {
		fields  any
		level   int
		version uint64
	}{{spam, 4, 1}, {macros, 5, 2}, {directory.RemoveAccount{Login: "jansen"}, 1, 1}, {directory.RemoveAccount{Login: "jansen", KeepUsage: true}, 7, 2},
		{spool.Claim{}, 1, 2}, {spool.Claim{RecordEnd: true}, 8, 3}, {spool.HoldQueue{}, 1, 1}, {spool.HoldQueue{RecordEnd: true}, 8, 2}, {spool.Suspend{}, 1, 1}, {spool.Suspend{RecordEnd: true}, 8, 2}} {
		cmd, err := New(c.fields, nil)
		if level := Level(c.fields); err != nil || level != c.level || cmd.version != c.version {
			t.Errorf("%v has level %d and version %d: %v", c.fields, level, cmd.version, err)
		}
	}
	if err := MayPropose(spam, 4, "b"); err != nil {
		t.Error(err)
	}
	if err := MayPropose(macros, 4, "b"); mail.KindOf(err) != mail.Conflict || !strings.Contains(err.Error(), "node b runs an older build") {
		t.Error(err)
	}
}

// A type of fields is one command: New goes by it.
func TestEachCommandHasFieldsOfItsOwn(t *testing.T) {
	if len(kinds) != len(commands) {
		t.Errorf("%d kinds of commands have %d types of fields", len(commands), len(kinds))
	}
}

func TestWhatAnOlderNodeDoesNotKnowIsNotProposed(t *testing.T) {
	if err := MayPropose(spool.Enqueue{}, 1, "b"); err != nil {
		t.Error(err)
	}
	if err := MayPropose(membership.RemoveMember{}, 1, "b"); err != nil {
		t.Error("a node that is too old cannot be removed:", err)
	}
	err := MayPropose(membership.PutToken{}, 0, "b")
	if mail.KindOf(err) != mail.Conflict || !strings.Contains(err.Error(), "node b runs an older build") || !strings.Contains(err.Error(), "upgrade it first") {
		t.Error(err)
	}
}

// What is left in the log is read by the older build to which a directory goes back.
func TestAnOlderBuildStopsAtValuesThatItDoesNotKnow(t *testing.T) {
	for _, c := range []struct {
		fields any
		above  bool
	}{{spool.Claim{}, false}, {spool.Claim{RecordEnd: true}, true}, {spool.Expire{Limit: 1}, false}, {spool.Expire{Limit: 1, ReportBounces: true}, true}, {spool.ExpireWithGrace{Limit: 1}, true}, {spool.Trigger{}, false}} {
		cmd, err := New(c.fields, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := Above(SpokeBefore, cmd.appendTo(Header{}.AppendTo(nil))); got != c.above {
			t.Errorf("%T%+v is above level %d: %v", c.fields, c.fields, SpokeBefore, got)
		}
	}
}
