package datadir

import (
	"context"
	"fmt"

	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// ObjectOpener returns the access to the object store that a state records. Its error says why the objects are not to
// be read, which is not a fault.
type ObjectOpener func(body.ObjectStore) (objscan.Objects, error)

const (
	adviceObjectsUnread = `safe to start: run "bsmtpd objects verify" on the running server to check the objects`
	adviceObjectsDown   = "safe to start: this does not mean that mail is lost, but older mail is deferred until the store is readable; check the store and the objects settings"
	adviceObjectsLost   = `safe to start: then run "bsmtpd objects repair", which checks again, because other nodes may have moved this mail meanwhile`
)

// checkObjects reads the mail in the object store. It adds no Check if there is no store.
func (v *verifier) checkObjects(ctx context.Context, state body.Reader, open ObjectOpener) {
	store, err := state.ObjectStore()
	totals, totalsErr := state.RemoteTotals()
	if err != nil || totalsErr != nil || store.Mode == body.StoreOff { // the check of the mail reports the errors
		return
	}
	c := Check{Name: "objects", OK: true, Summary: fmt.Sprintf("%s of mail in %s", mail.Size(totals.DataBytes), store.Location)}
	defer func() { v.add(c) }()
	reader, err := objscan.Reader{Live: state}, error(body.ErrNoRemote)
	if open != nil {
		reader.Objects, err = open(store)
	}
	if err != nil {
		if totals.Chunks > 0 {
			c.Warning, c.Summary, c.Advice = true, fmt.Sprintf("%s; not read, because %v", c.Summary, err), adviceObjectsUnread
		}
		return
	}
	var report objscan.Report
	read, err := reader.Check(ctx, objscan.Full, func(done, _ int64) { v.progress("objects", done) }, func(f objscan.Finding) error {
		report.Add(f)
		return nil
	})
	if err != nil {
		c.Summary, c.Advice = c.Summary+"; the check could not finish", adviceObjectsDown
		c.addFault(err.Error())
	} else {
		c.Summary += fmt.Sprintf("; %d objects read", read.Packs)
	}
	if len(report.Objects) > 0 {
		c.Advice = adviceObjectsLost
		c.addDamagedObjects(&report, state)
	}
	c.OK = c.FaultCount == 0
}

func (c *Check) addDamagedObjects(report *objscan.Report, state body.Reader) {
	if err := report.FindMessages(state.R); err != nil {
		c.addFault(err.Error())
	}
	for _, o := range report.Objects {
		if len(o.Messages) == 0 {
			c.addFault(fmt.Sprintf("%s: %s", o.Name, o.Reason))
		}
		for _, m := range o.Messages {
			c.addFault(fmt.Sprintf("%s: %s: %s", m, o.Name, o.Reason))
		}
	}
	c.FaultCount += int64(report.MoreMessages)
}
