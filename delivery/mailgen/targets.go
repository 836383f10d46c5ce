package mailgen

import (
	"slices"

	"bsmtpd/account/recipient"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Target returns the target of generated mail for one address in a queue. No DSN is requested.
func Target(queue spool.QueueName, to mail.Address) []spool.Target {
	return []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: to, Notify: mail.NotifyNever}}}}
}

// AddRecipients adds the final recipients of res to the targets of generated mail, except for those that skip accepts.
// The mail is not returned if it fails, which could cause a loop.
func AddRecipients(targets []spool.Target, res *recipient.Result, skip func(recipient.Delivery) bool) []spool.Target {
	for _, d := range slices.DeleteFunc(res.Deliveries(mail.Recipient{Notify: mail.NotifyNever}), skip) {
		d.To.Forwarding = nil
		targets, _ = d.AddTo(targets)
	}
	return targets
}

// NeedsUTF8 reports whether a message to the targets needs SMTPUTF8 because of a recipient's address.
func NeedsUTF8(targets []spool.Target) bool {
	return slices.ContainsFunc(targets, func(t spool.Target) bool {
		return slices.ContainsFunc(t.To, func(r mail.Recipient) bool { return r.Address.NeedsUTF8() })
	})
}
