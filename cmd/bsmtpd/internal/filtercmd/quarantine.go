package filtercmd

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/cmd/bsmtpd/internal/queuecmd"
	"bsmtpd/mail"
)

// QuarantineCommand returns "bsmtpd quarantine".
func QuarantineCommand(a *cli.App) *cobra.Command {
	return cli.Group("quarantine", "Review, release and remove quarantined mail",
		`Suspected spam and mail with blocked attachments are quarantined according to the
customer's settings (see "bsmtpd domain show"). The customer receives a daily digest.
Messages are deleted when their retention period ends.`,
		quarantineList(a), quarantineShow(a), quarantineAction(a, queuecmd.QuarantineReleaseAction, wire.Ham), quarantineAction(a, queuecmd.QuarantineRemoveAction, wire.Spam), quarantineLearn(a))
}

func quarantineList(a *cli.App) *cobra.Command {
	var f queuecmd.FilterFlags
	var headerFrom string
	var idsOnly bool
	var limit int
	c := &cobra.Command{
		Use:   "list",
		Short: "List quarantined messages and the reason for each",
		Long: `List quarantined messages by account, in order of arrival. SCORE is the spam score. Exit
code 3 means that nothing matched the flags.`,
		Example: `  bsmtpd quarantine list --account jansen
  bsmtpd quarantine list --subject invoice --since 2026-12-01 --until 2026-12-24
  bsmtpd quarantine list --sender @friend.example -q | bsmtpd quarantine release -`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			filter, err := f.Filter(a)
			if err != nil {
				return err
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			n, now := 0, time.Now()
			list, columns := cl.Quarantine, []string{"ID", ">AGE", "~SENDER", "~RECIPIENT", ">SCORE", a.Label("REASON", "WHY")}
			filter.From = headerFrom
			if cmp.Or(filter.Subject, filter.From) != "" && !idsOnly {
				list, columns = cl.QuarantinePreviews, append(columns, "SUBJECT")
			}
			if filter.From != "" {
				columns = append(columns, "~HEADER FROM")
			}
			t := a.Table(columns...)
			var account mail.Login
			for q, err := range list(c.Context(), filter, client.Page{}) {
				if err != nil {
					return err
				}
				if n++; limit > 0 && n > limit {
					defer a.NoteMore(true)
					break
				}
				switch {
				case idsOnly:
					a.Println(q.QueueID)
				case a.JSON():
					err = a.PrintJSON(q)
				default:
					if account != q.Account {
						account = q.Account
						t.Title("account " + string(account))
					}
					cells := []string{q.QueueID, a.Age(now, q.Arrived), q.Sender, a.Recipients(q.Recipients), output.Score(q.Score), q.Reason, q.Subject, q.From}
					t.Row(cells[:len(columns)]...)
					err = t.Err
				}
				if err != nil {
					return err
				}
			}
			switch {
			case n == 0 && !f.IsEmpty(), n == 0 && headerFrom != "":
				defer f.NoteEnvelopeOnly(a)
				return a.NoMatch("no matching messages in quarantine")
			case n == 0 && !a.JSON() && !idsOnly:
				a.Note("the quarantine is empty")
			}
			return t.Flush()
		},
	}
	f.AddQuarantineFlags(c)
	c.Flags().StringVar(&headerFrom, "header-from", "", "match the From header, which can be forged, or the envelope sender: an address, @DOMAIN or any part")
	c.Flags().BoolVarP(&idsOnly, "quiet", "q", false, "print queue IDs only")
	c.Flags().IntVar(&limit, "limit", 0, "maximum number of results (0 for all)")
	return c
}

func quarantineShow(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "show ID...",
		Short: "Show the details and a preview of a quarantined message",
		Long: `Show a quarantined message's details and the start of its body. This requires an admin
token. To print the whole message, use "bsmtpd mailbox show ID".`,
		Example: "  bsmtpd quarantine show 000000000S002",
		Args:    cli.OneOrMoreArgs("ID"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			for i, id := range args {
				if _, err := mail.ParseID(id); err != nil {
					return cli.Usagef("%v", err)
				}
				messages, err := cl.Quarantined(c.Context(), id)
				if err != nil {
					return err
				}
				for j := range messages {
					if i+j > 0 && !a.JSON() {
						a.Println()
					}
					if err := showQuarantined(a, &messages[j]); err != nil {
						return err
					}
				}
			}
			return nil
		}),
	}
}

func showQuarantined(a *cli.App, q *wire.Quarantined) error {
	if a.JSON() {
		return a.PrintJSON(q)
	}
	now := time.Now()
	p := a.Sheet()
	p.Line("ID", q.QueueID)
	p.Line("account", string(q.Account))
	p.Line("sender", q.Sender)
	p.Line("from", q.From)
	for _, to := range q.Recipients {
		p.Line("recipient", to)
	}
	p.Line("arrived", output.Since(now, q.Arrived))
	p.Line("size", output.Size(q.Size))
	p.WrappedLine(p.Label("reason", "why"), strings.TrimSpace(q.Reason+" "+output.Parenthesize("score "+output.Score(q.Score))))
	p.Line(p.Label("expires", "deleted"), output.Until(now, q.Expires))
	p.Line("subject", q.Subject)
	p.WrappedLine(p.Label("preview", "text"), q.Words)
	if q.Barred == "" {
		p.Line("release", "bsmtpd quarantine release "+q.QueueID)
	} else {
		p.WrappedLine("release", "not permitted: "+q.Barred)
	}
	return p.Flush()
}

// quarantineAction returns a command that applies action to quarantined messages. class is the training class, spam
// or ham, that the command offers as a flag.
func quarantineAction(a *cli.App, action queuecmd.Action, class string) *cobra.Command {
	var f queuecmd.FilterFlags
	var dryRun, learn, allowSender bool
	var reason string
	c := &cobra.Command{
		Use:   action.Name + " {ID... | - | --account LOGIN | --sender SENDER | ... | " + queuecmd.AllKeyword + "}",
		Short: action.Short,
		Long: action.Short + ".\n\n" + action.Long + `

Select messages by ID, or with the flags of "bsmtpd quarantine list" (all must match).
Use "-" to read IDs from standard input (one per line), or ` + queuecmd.AllKeyword + ` for all quarantined mail.
--dry-run only counts the messages. Exit code 3 means that nothing matched.

` + action.ExtraHelp + `--` + class + ` also trains the classifier, like "bsmtpd quarantine learn".`,
		Example: fmt.Sprintf(`  bsmtpd quarantine %[1]s 000000000S002
  bsmtpd quarantine %[1]s 000000000S002 --%[2]s
  bsmtpd quarantine %[1]s --account jansen --sender @friend.example --dry-run`, action.Name, class),
		RunE: func(c *cobra.Command, args []string) error {
			req := wire.Action{Action: action.Name, DryRun: dryRun, Reason: reason, Learn: learn, AllowSender: allowSender}
			filter, err := f.Filter(a)
			switch byFilter := !f.IsEmpty(); {
			case err != nil:
				return err
			case byFilter && len(args) > 0:
				return cli.Usagef("select messages by ID or with flags, not both")
			case byFilter:
				req.Filter = &filter
			case len(args) == 1 && args[0] == queuecmd.AllKeyword:
				req.All = true
			case len(args) == 0:
				return cli.Usagef("no messages selected; give IDs, -, flags such as --account LOGIN or --sender SENDER, or %s for all quarantined mail", queuecmd.AllKeyword)
			default:
				return queuecmd.ActOnArgs(a, c, action, req, args)
			}
			expected, err := queuecmd.CountSelected(a, c, action, req)
			if err != nil {
				return err
			}
			var total wire.Progress
			if err := queuecmd.RunAction(a, c, action, req, &total, expected); err != nil {
				return err
			}
			if total.Seen == 0 {
				defer f.NoteEnvelopeOnly(a)
			}
			return queuecmd.PrintActionResult(a, c, action, &total, dryRun)
		},
	}
	f.AddQuarantineFlags(c)
	c.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "only count the matching messages")
	c.Flags().BoolVar(&learn, class, false, "also train the messages as "+classLabels[class])
	cli.AddReasonFlag(c, &reason)
	if action == queuecmd.QuarantineReleaseAction {
		c.Flags().BoolVar(&allowSender, "allow-sender", false, "also add the From address to the account's allowlist, if it passed SPF or DKIM")
		c.Flags().Bool("yes", false, cli.YesHelp)
	}
	return c
}

func quarantineLearn(a *cli.App) *cobra.Command {
	var class trainFlags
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
		Args: cli.OneOrMoreArgs("ID"),
		RunE: func(c *cobra.Command, args []string) error {
			req, err := class.request()
			if err != nil {
				return err
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			return train(a, c, cl, req, nil, args, func(id string, req client.TrainOptions) error {
				messages, err := cl.Quarantined(c.Context(), id)
				for i := 0; i < len(messages) && err == nil; i++ {
					req.Account = messages[i].Account
					err = cl.TrainMessage(c.Context(), id, req)
				}
				return err
			})
		},
	}
	class.addTo(c)
	return c
}
