package cluster

import (
	"testing"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/link"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/crashfs"
)

func TestSettingsAreCopiedOnlyWithinARelease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, nil)
		member := tc.anyNode()
		var token pki.Token
		tc.eventually("a token", func() (err error) {
			token, err = member.NewToken(t.Context(), 1, time.Hour, "test")
			return err
		})
		h, _ := tc.options(&testNode{name: "n2", address: tc.freeAddress(), disk: crashfs.New()})
		if protocol, err := link.QueryProtocol(t.Context(), h, member.address, token); err != nil || protocol != machine.ProtocolVersion {
			t.Errorf("the member reports protocol version %d, error %v", protocol, err)
		}
		join := func(node string, protocol int) error {
			key, err := pki.NewKey(host.RandReader(h.Rand(node)))
			if err != nil {
				return err
			}
			_, _, err = link.Join(t.Context(), h, link.JoinOptions{Address: member.address, Token: token, Key: key,
				Node: node, Advertise: tc.freeAddress(), Protocol: protocol, Settings: true})
			return err
		}
		if err := join("other", machine.ProtocolVersion+1); mail.KindOf(err) != mail.Conflict {
			t.Errorf("a node of another release: %v", err)
		}
		if err := join("same", machine.ProtocolVersion); err != nil {
			t.Errorf("a node of the same release, with the same token: %v", err)
		}
	})
}
