package bounce

import (
	"fmt"
	"strconv"
	"strings"

	"bsmtpd/account/events"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// AboutWebhook is the letter to the owner of one that gets no calls any more. pages is where customers log in; empty: nowhere.
func AboutWebhook(h *events.Hook, who People, hostname, pages string, now mail.Time) (spool.Enqueue, []byte, error) {
	locale := who.Locale
	if !locale.Valid() {
		locale = English
	}
	why := h.Last.Words
	if h.Last.Status != 0 {
		why = strings.TrimSpace(fmt.Sprintf("HTTP %d %s", h.Last.Status, why))
	}
	l := &letter{texts: sentences[locale], host: hostname, account: string(h.Login),
		more: []string{"{number}", strconv.FormatUint(h.Number, 10), "{place}", printable(h.Host(), true), "{since}", forPeople(h.Failing)}}
	subject, err := l.sentence("subject-webhook")
	if err == nil {
		err = l.say(0, "webhook-"+string(h.Stopped))
	}
	if err == nil {
		l.gap()
		l.paragraph(4, printable(why, true))
		l.gap()
		err = l.say(0, "webhook-do")
	}
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	if pages != "" {
		l.b.WriteString(fmt.Sprintf("%s%s/my/events/webhooks/%d%[1]s", crlf, pages, h.Number)) // on a line of its own, however long
	}
	body := notice(l, locale, who, subject, fmt.Sprintf("<webhook.%d.%s@%s>", h.Number, mail.ID(now), hostname), now)
	return letterTo(who, body), body, nil
}
