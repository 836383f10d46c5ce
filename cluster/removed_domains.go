package cluster

import (
	"context"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// CheckDomainRetention returns an error if a member is too old to retain the data of removed domains
// and to move their queued mail.
func (n *proposer) CheckDomainRetention() error { return n.allowed(directory.PurgeDomain{}) }

// PurgeDomain destroys the retained data of a removed domain.
func (n *proposer) PurgeDomain(ctx context.Context, c directory.PurgeDomain) error {
	return n.plainly(ctx, c)
}

// ExpireDomains destroys the retained data of all domains whose retention has ended.
// It proposes nothing if there are none.
func (n *proposer) ExpireDomains(ctx context.Context) error {
	for n.CheckDomainRetention() == nil {
		due, err := directory.Reader{R: n.db}.ExpiredDomains(n.Now(), 1)
		if err != nil || len(due) == 0 {
			return err
		}
		if purged, err := propose[int](ctx, n, directory.ExpireDomains{}, nil); err != nil || purged < directory.MaxExpiredDomains {
			return err
		}
	}
	return nil
}

// ScreenedReassign moves queued mail to a domain's new owner. It waits for an active delivery session to end.
func (n *proposer) ScreenedReassign(ctx context.Context, c machine.MirroredReassign, screen Screen) (spool.Reassigned, error) {
	ctx, cancel := context.WithTimeout(ctx, busyWait)
	defer cancel()
	for {
		done, err := proposeScreened[spool.Reassigned](ctx, n, c, nil, screen)
		if err != nil || !done.Busy {
			return done, err
		}
		if host.Sleep(ctx, busyPause) != nil {
			return done, mail.Fail(mail.Conflict, string(c.Reassign.From)+" is still being delivered; try again, or hold that queue first")
		}
	}
}
