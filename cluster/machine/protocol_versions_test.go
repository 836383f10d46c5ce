package machine

import (
	"reflect"
	"slices"
	"testing"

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
	newest = max(newest, spool.WordingVersion)
	if newest > ProtocolVersion { // it may be lower, because a release raises the version before it adds commands
		t.Errorf("this build has protocol version %d, but its newest command requires %d", ProtocolVersion, newest)
	}
}

// NewCommand derives the kind from the payload type, so no two commands may share a type.
func TestEachCommandHasItsOwnPayloadType(t *testing.T) {
	if len(kindByType) != len(commands) {
		t.Errorf("%d kinds of commands have %d types of fields", len(commands), len(kindByType))
	}
}

func TestOnlyMembershipCommandsAreProposedBelowThePreviousProtocol(t *testing.T) {
	var allowed []string
	for _, spec := range commands {
		switch err := CheckProposal(reflect.Zero(spec.payloadType).Interface(), PreviousProtocol-1); {
		case err == nil:
			allowed = append(allowed, spec.payloadType.Name())
		case mail.KindOf(err) != mail.Unavailable:
			t.Errorf("%s: %v", spec.payloadType, err)
		}
	}
	slices.Sort(allowed)
	if want := []string{"Admit", "InitCluster", "PutMember", "PutToken", "RemoveMember", "RevokeToken"}; !slices.Equal(allowed, want) {
		t.Errorf("allowed are %v, want %v", allowed, want)
	}
}
