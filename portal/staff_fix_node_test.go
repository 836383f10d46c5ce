package portal_test

import (
	"html"
	"testing"

	"bsmtpd/api/wire"
)

func TestRestoreAndPurgeButtonsSelectMail(t *testing.T) {
	t.Parallel()
	h := build(t, nil)
	h.customer("jansen")
	for _, action := range []string{"bounce", "remove"} {
		h.mailFor("info@jansen.example")
		h.must(h.admin.Act(t.Context(), wire.Action{Action: action, Reason: "test", Filter: &wire.Filter{Queue: "account/jansen"}}, nil))
	}
	b := h.browser().logIn("olga", h.person("olga", "operator"))
	const restore = "/confirm?do=requeue"
	b.open(restore+html.UnescapeString(b.open("/customers/jansen").find(restore, `"`))).reads("/confirm", "Restore 1 message?")
	b.open("/confirm?do=purge&by=message&all=1&state=trash").reads("/confirm", "Purge 2 messages?")
}
