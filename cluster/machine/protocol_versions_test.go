package machine

import (
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestEveryKindHasAProtocolVersion(t *testing.T) {
	newest := FirstStampedProtocol // the version of the entries themselves
	for kind, r := range commands {
		if r.protocol < 1 || r.protocol > ProtocolVersion {
			t.Errorf("kind %d requires protocol version %d; this build supports %d", kind, r.protocol, ProtocolVersion)
		}
		newest = max(newest, r.protocol)
	}
	for _, s := range policy.AllSettings() {
		newest = max(newest, s.MinVersion)
	}
	newest = max(newest, RequiredProtocol(spool.Finish{PrevAttempt: 1}), RequiredProtocol(domainOfKind("a.example", directory.KindMailbox)))
	newest = max(newest, RequiredProtocol(directory.PutAccounts{RouteBy: directory.RouteByCustomer}))
	newest = max(newest, spool.WordingVersion)
	if newest > ProtocolVersion { // it may be lower, because a release raises the version before it adds commands
		t.Errorf("this build has protocol version %d, but its newest command requires %d", ProtocolVersion, newest)
	}
}

// A newer filter setting requires all nodes to support it. An older build would not store the setting, and its
// state would diverge.
func TestNewerSettingWaitsForAllNodes(t *testing.T) {
	spam, macros := policy.Put{Set: policy.Settings{"spam": "reject"}}, policy.Put{Set: policy.Settings{"spam": "reject", "old-macros": ""}}
	for _, c := range []struct {
		payload  any
		protocol int
		version  uint64
	}{{spam, 4, 1}, {macros, 5, 2}, {directory.RemoveAccount{Login: "jansen"}, 1, 1}, {directory.RemoveAccount{Login: "jansen", KeepUsage: true}, 7, 2},
		{spool.Claim{}, 1, 2}, {spool.Claim{RecordEnd: true}, 8, 3}, {spool.HoldQueue{}, 1, 1}, {spool.HoldQueue{RecordEnd: true}, 8, 2}, {spool.Suspend{}, 1, 1}, {spool.Suspend{RecordEnd: true}, 8, 2}} {
		cmd, err := NewCommand(c.payload, nil)
		if protocol := RequiredProtocol(c.payload); err != nil || protocol != c.protocol || cmd.version != c.version {
			t.Errorf("%v has protocol version %d and payload version %d: %v", c.payload, protocol, cmd.version, err)
		}
	}
	if err := CheckProposal(spam, 4, "b"); err != nil {
		t.Error(err)
	}
	if err := CheckProposal(macros, 4, "b"); mail.KindOf(err) != mail.Conflict || !strings.Contains(err.Error(), "node b runs an older build") {
		t.Error(err)
	}
}

// NewCommand derives the kind from the payload type, so no two commands may share a type.
func TestEachCommandHasItsOwnPayloadType(t *testing.T) {
	if len(kindByType) != len(commands) {
		t.Errorf("%d kinds of commands have %d types of fields", len(commands), len(kindByType))
	}
}

func TestWhatAnOlderNodeDoesNotKnowIsNotProposed(t *testing.T) {
	if err := CheckProposal(spool.Enqueue{}, 1, "b"); err != nil {
		t.Error(err)
	}
	if err := CheckProposal(membership.RemoveMember{}, 1, "b"); err != nil {
		t.Error("a node that is too old cannot be removed:", err)
	}
	err := CheckProposal(membership.PutToken{}, 0, "b")
	if mail.KindOf(err) != mail.Conflict || !strings.Contains(err.Error(), "node b runs an older build") || !strings.Contains(err.Error(), "upgrade it first") {
		t.Error(err)
	}
}

func TestRouteSchedulesWaitForFinalization(t *testing.T) {
	extra := []spool.Result{{IsExtra: true, To: []spool.RecipientResult{{}}}}
	deferred := []spool.Result{{To: []spool.RecipientResult{{StartsGrace: true}, {Deferral: spool.Deferral{Kept: true}}}}}
	attempts := []spool.Attempt{{}}
	for _, payload := range []any{
		spool.Settle{Results: extra}, spool.Settle{Results: deferred}, spool.Settle{Attempts: attempts},
		spool.SettleWithTrash{Attempts: attempts}, spool.Finish{Attempts: attempts}, spool.Finish{Progress: spool.Progress{Deferred: true}},
		spool.Finish{Results: deferred, Routes: []spool.RouteState{{}}}, spool.Finish{IsSplit: true},
	} {
		if got := RequiredProtocol(payload); got != 24 {
			t.Errorf("%T%+v requires protocol version %d", payload, payload, got)
		}
	}
}
