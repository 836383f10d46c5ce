package main

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func quarantineCommand(a *app) *cobra.Command {
	return group("quarantine", "Review, release and remove quarantined mail",
		`Suspected spam and mail with blocked attachments are quarantined according to the
customer's settings (see "bsmtpd domain show"). The customer receives a daily digest.
Messages are deleted when their retention period ends.`,
		quarantineList(a), quarantineShow(a), quarantineAct(a, freeVerb, wire.Ham), quarantineAct(a, dropVerb, wire.Spam), quarantineLearn(a))
}

func quarantineList(a *app) *cobra.Command {
	var f filterFlags
	var ids bool
	var limit int
	c := &cobra.Command{
		Use:   "list",
		Short: "List quarantined messages and the reason for each",
		Long: `List quarantined messages by account, in order of arrival. SCORE is the spam score. Exit
code 3 means that nothing matched the flags.`,
		Example: `  bsmtpd quarantine list --account jansen
  bsmtpd quarantine list --sender @friend.example -q | bsmtpd quarantine release -`,
		Args: exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			filter, err := f.filter()
			if err != nil {
				return err
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			n, now := 0, time.Now()
			t := a.table("ID", ">AGE", "~SENDER", "~RECIPIENT", ">SCORE", a.label("REASON", "WHY"))
			var account mail.Login
			for q, err := range cl.Quarantine(c.Context(), filter, client.Page{Limit: max(0, limit)}) {
				if err != nil {
					return err
				}
				n++
				switch {
				case ids:
					fmt.Fprintln(a.out, q.QueueID)
				case a.json():
					err = a.line(q)
				default:
					if account != q.Account {
						account = q.Account
						t.title("account " + string(account))
					}
					t.row(q.QueueID, a.age(now, q.Arrived), q.Sender, a.named(q.Recipients), score(q.Score), q.Reason)
					err = t.err
				}
				if err != nil {
					return err
				}
			}
			switch {
			case n == 0 && f != (filterFlags{}):
				return a.nothing("no matching messages in quarantine")
			case n == 0 && !a.json() && !ids:
				a.note("the quarantine is empty")
			}
			return t.end()
		},
	}
	f.addPlain(c)
	c.Flags().BoolVarP(&ids, "quiet", "q", false, "print queue IDs only")
	c.Flags().IntVar(&limit, "limit", 0, "maximum number of results (0 for all)")
	return c
}

func score(f float64) string { return strconv.FormatFloat(f, 'f', 1, 64) }

func quarantineShow(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "show ID...",
		Short: "Show the details and a preview of a quarantined message",
		Long: `Show a quarantined message's details and the start of its body. This requires an admin
token. To print the whole message, use "bsmtpd mailbox show ID".`,
		Example: "  bsmtpd quarantine show 000000000S002",
		Args:    atLeast("ID"),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			for i, id := range args {
				if _, err := mail.ParseID(id); err != nil {
					return usagef("%v", err)
				}
				rows, err := cl.Quarantined(c.Context(), id)
				if err != nil {
					return err
				}
				for j := range rows {
					if i+j > 0 && !a.json() {
						fmt.Fprintln(a.out)
					}
					if err := a.showQuarantined(&rows[j]); err != nil {
						return err
					}
				}
			}
			return nil
		},
	}
}

func (a *app) showQuarantined(q *wire.Quarantined) error {
	if a.json() {
		return a.line(q)
	}
	now := time.Now()
	p := a.sheet()
	p.line("ID", q.QueueID)
	p.line("account", string(q.Account))
	p.line("sender", q.Sender)
	p.line("from", q.From)
	for _, to := range q.Recipients {
		p.line("recipient", to)
	}
	p.line("arrived", since(now, q.Arrived))
	p.line("size", size(q.Size))
	p.folded(p.label("reason", "why"), strings.TrimSpace(q.Reason+" "+bracket("score "+score(q.Score))))
	p.line(p.label("expires", "deleted"), until(now, q.Expires))
	p.line("subject", q.Subject)
	p.folded(p.label("preview", "text"), q.Words)
	if q.Barred == "" {
		p.line("release", "bsmtpd quarantine release "+q.QueueID)
	}
	p.folded("release", strings.TrimSuffix("not permitted: "+q.Barred, "not permitted: "))
	return p.end()
}

// quarantineAct does one thing to messages. as is what the filter learns that they were, if asked.
func quarantineAct(a *app, v verb, as string) *cobra.Command {
	var f filterFlags
	var dryRun, learn bool
	var why string
	c := &cobra.Command{
		Use:   v.name + " {ID... | - | --account LOGIN | --sender SENDER | ... | " + allWord + "}",
		Short: v.short,
		Long: v.short + ".\n\n" + v.long + `

Select messages by ID, or with the flags of "bsmtpd quarantine list" (all must match).
Use "-" to read IDs from standard input (one per line), or ` + allWord + ` for all quarantined mail.
--dry-run only counts the messages. Exit code 3 means that nothing matched.

` + v.note + `--` + as + ` also trains the classifier, like "bsmtpd quarantine learn".`,
		Example: fmt.Sprintf(`  bsmtpd quarantine %[1]s 000000000S002
  bsmtpd quarantine %[1]s 000000000S002 --%[2]s
  bsmtpd quarantine %[1]s --account jansen --sender @friend.example --dry-run`, v.name, as),
		RunE: func(c *cobra.Command, args []string) error {
			act := wire.Action{Action: v.name, DryRun: dryRun, Reason: why, Learn: learn}
			filter, err := f.filter()
			switch byFilter := f != (filterFlags{}); {
			case err != nil:
				return err
			case byFilter && len(args) > 0:
				return usagef("select messages by ID or with flags, not both")
			case byFilter:
				act.Filter = &filter
			case len(args) == 1 && args[0] == allWord:
				act.All = true
			case len(args) == 0:
				return usagef("no messages selected; give IDs, -, flags such as --account LOGIN or --sender SENDER, or %s for all quarantined mail", allWord)
			default:
				return a.actOnArgs(c, v, act, args)
			}
			expected, err := a.expected(c, v, act)
			if err != nil {
				return err
			}
			var total wire.Progress
			if err := a.act(c, v, act, &total, expected); err != nil {
				return err
			}
			return a.acted(v, &total, dryRun)
		},
	}
	f.addPlain(c)
	c.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "only count the matching messages")
	c.Flags().BoolVar(&learn, as, false, "also train the messages as "+wanted[as])
	c.Flags().StringVar(&why, "reason", "", "reason to record in the audit log")
	return c
}

func quarantineLearn(a *app) *cobra.Command {
	var as lessonFlags
	c := &cobra.Command{
		Use:   "learn ID... --spam|--ham",
		Short: "Train the classifier with messages, leaving them in quarantine",
		Long: `Use quarantined messages as examples of spam or legitimate mail (ham). The classifier then
recognizes these and similar messages for the same account. If you train the same message
twice, the later choice applies. To train for all accounts, use
"bsmtpd filter train --id ID".

To train and release in one step, use "bsmtpd quarantine release ID --ham". To train and
remove, use "bsmtpd quarantine remove ID --spam".`,
		Example: `  bsmtpd quarantine learn 000000000S002 --ham
  bsmtpd quarantine learn 000000000S002 000000000S004 --spam`,
		Args: atLeast("ID"),
		RunE: func(c *cobra.Command, args []string) error {
			l, err := as.lesson()
			if err != nil {
				return err
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			return a.teach(c, cl, l, nil, args, func(id string, l client.Lesson) error {
				rows, err := cl.Quarantined(c.Context(), id)
				for i := 0; i < len(rows) && err == nil; i++ {
					l.Account = rows[i].Account
					err = cl.TeachMessage(c.Context(), id, l)
				}
				return err
			})
		},
	}
	as.add(c)
	return c
}
