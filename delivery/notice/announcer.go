package notice

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// announcedATurn are the letters of one turn of the Announcer, one each half a minute: 6,000 an hour. The
// servers that take them see no burst, and who has made a mistake can withdraw it.
const announcedATurn = 50

// Announcer writes to customers from where they will get their mail. Tell is called every now and then,
// by one goroutine; most calls do nothing.
type Announcer struct {
	Hostname string
	Rows     func() directory.Reader
	// Inform queues the letter and notes that its customer was told, both or neither; mail.NotFound: he
	// was, or need not be any more.
	Inform func(ctx context.Context, c directory.AdvanceAnnouncement, letter spool.Enqueue, body []byte) (spool.EnqueueResult, error)
	Expire func(context.Context) (int, error)
	// Contact is where an account's contact gets mail.
	Contact func(mail.Login) People
	Pages   func() string // where customers see the whole list; empty: nowhere
	Now     func() mail.Time
	Log     *slog.Logger
}

// Tell is one turn.
func (a *Announcer) Tell(ctx context.Context) error {
	all, err := a.Rows().Announcements()
	if err != nil {
		return err
	}
	over, left := false, announcedATurn
	for i := range all {
		if all[i].IsExpired(a.Now()) {
			over = true
			continue
		}
		for all[i].CompletedAt == 0 && left > 0 {
			if err := a.step(ctx, &all[i]); err != nil {
				if mail.KindOf(err) == mail.NotFound { // another leader was faster, or it was withdrawn
					break
				}
				return err
			}
			left--
		}
	}
	if over {
		_, err = a.Expire(ctx)
	}
	return err
}

// step tells the next customer, and brings his step into one.
func (a *Announcer) step(ctx context.Context, one *directory.Announcement) error {
	c, who, err := a.Rows().NextAnnouncementStep(one)
	if err != nil {
		return err
	}
	var letter spool.Enqueue
	var body []byte
	if who != nil {
		to := a.Contact(who.Login)
		if len(to.To) > 0 {
			letter, body, err = a.letter(to, one)
		}
		if err != nil {
			a.Log.Error("cannot compose source IP announcement; please report this bug", "account", who.Login, "error", err)
		}
		if len(letter.Targets) == 0 {
			c.NoContact++
		}
	}
	got, err := a.Inform(ctx, c, letter, body)
	if err != nil {
		return err
	}
	if one.Cursor = c.Cursor; c.Done {
		one.CompletedAt = a.Now()
		a.Log.Info("source IP announcement queued for all customers", "addresses", one.Addresses, "from", one.From.Std())
	}
	if got.ID != 0 {
		a.Log.Debug("source IP announcement queued", "account", who.Login, "letter", got.ID)
	}
	return nil
}

func (a *Announcer) letter(who People, one *directory.Announcement) (spool.Enqueue, []byte, error) {
	locale := who.Locale
	if !locale.Valid() {
		locale = mailgen.English
	}
	var addrs []string
	for _, addr := range one.Addresses {
		addrs = append(addrs, addr.String())
	}
	now := a.Now()
	l := &mailgen.Text{Catalog: sentences[locale], Host: a.Hostname, Placeholders: []string{"{day}", i18n.FormatDate(string(locale), one.From.Std())}}
	subject, err := l.Sentence("subject-sources")
	if err == nil {
		err = l.Add(0, "sources-intro")
	}
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	l.BlankLine()
	l.Body.WriteString("    " + strings.Join(addrs, crlf+"    ") + crlf) // to be copied
	l.BlankLine()
	if err := l.Add(0, "sources-do"); err != nil {
		return spool.Enqueue{}, nil, err
	}
	if pages := a.Pages(); pages != "" {
		l.BlankLine()
		if err := l.Add(0, "sources-more"); err != nil {
			return spool.Enqueue{}, nil, err
		}
		l.Body.WriteString(crlf + pages + crlf) // on a line of its own, however long
	}
	body := buildMessage(l, locale, who, subject, fmt.Sprintf("<sources.%s@%s>", mail.ID(now), a.Hostname), now)
	return letterTo(who, body), body, nil
}
