package mailbox

import (
	"context"

	"bsmtpd/mail"
)

// maxGrown is how many accounts may wait to be opened. Others are when they grow again, or when somebody comes.
const maxGrown = 64

// Grown is told of a mailbox that has become large. Its folders are opened now, so that its customer does
// not wait for that when he first comes. It never waits.
func (d *Desk) Grown(login mail.Login) {
	select {
	case d.grown <- login:
	default:
	}
}

// Run opens those folders until ctx ends.
func (d *Desk) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case login := <-d.grown:
			v, err := d.Visit(login, "")
			if err == nil {
				err = v.sort(ctx)
			}
			if err != nil {
				d.deps.Log.Debug("cannot prepare the folders of a large mailbox in advance", "account", string(login), "error", err)
			}
		}
	}
}
