package filtercmd

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// maxListedVoters is the number of voters on each side that the table of "filter votes list" names.
const maxListedVoters = 10

func filterVotes(a *cli.App) *cobra.Command {
	return cli.Group("votes", "Show and undo customers' spam reports",
		`Customers vote by moving mail into or out of Junk, and by reporting it from the history.
Mail that three customers have reported is tagged for all accounts with the setting
shared-votes. See doc/howto/filter.md.`, votesList(a), votesForget(a))
}

func votesList(a *cli.App) *cobra.Command {
	var account, message string
	var limit int
	c := &cobra.Command{
		Use:   "list",
		Short: "List reported messages and who reported them",
		Long: `List the reported messages, the most recent first. A line includes the votes on near
duplicates. A vote holds no text, so use "bsmtpd history show" to identify a message.

SPAM and NOT SPAM count voters. A customer's mailboxes count once, and so do the customers
of one partner. The states are:

  agreed     near duplicates are tagged, unless training or an allowlist says otherwise
  pending    fewer than three voters call it spam
  overruled  three or more voters call it not spam, and at most twice as many call it spam`,
		Example: "  bsmtpd filter votes list\n  bsmtpd filter votes list --account jansen\n  bsmtpd filter votes list --message 000000000S002",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			if limit < 0 {
				return cli.Usagef("--limit must not be negative")
			}
			var login mail.Login
			if account != "" {
				var err error
				if login, err = a.ResolveLogin(account); err != nil {
					return err
				}
			}
			result, err := cl.Campaigns(c.Context(), login, message, limit)
			if err != nil {
				return err
			}
			list := cli.List[wire.Campaign]{
				Columns: []string{"MESSAGE", "REPORTED", "STATE", "SPAM", "NOT SPAM", "VOTERS"},
				Row:     campaignRow,
				Empty:   "no votes; only accounts with the filter setting shared-votes=on can vote",
			}
			err = list.Print(a, func(yield func(wire.Campaign, error) bool) {
				for _, campaign := range result.Campaigns {
					if !yield(campaign, nil) {
						return
					}
				}
			})
			if result.More {
				a.Note("more messages have been reported; use --limit 0 to list all")
			}
			return err
		}),
	}
	c.Flags().StringVar(&account, "account", "", "show only the messages that the account `LOGIN` has reported")
	c.Flags().StringVar(&message, "message", "", "show only the votes on near duplicates of the message `ID`")
	c.Flags().IntVar(&limit, "limit", 100, "show at most `N` messages; 0 for all")
	return c
}

func campaignRow(t *output.Table, c wire.Campaign) {
	var sides []string
	if names := voterNames(c.Votes, true); names != "" {
		sides = append(sides, "spam: "+names)
	}
	if names := voterNames(c.Votes, false); names != "" {
		sides = append(sides, "not spam: "+names)
	}
	first := c.Votes[0]
	t.Row(first.Message, output.Timestamp(first.Time), c.State, strconv.Itoa(c.Spam), strconv.Itoa(c.NotSpam), strings.Join(sides, "; "))
}

// voterNames lists the accounts that have voted for spam, or for wanted mail.
func voterNames(votes []wire.Vote, spam bool) string {
	var names []string
	for _, v := range votes {
		name := string(v.Account)
		switch {
		case v.Spam != spam:
			continue
		case v.Ignored:
			name += " (ignored)"
		case v.Partner != "":
			name += " (partner " + v.Partner + ")"
		}
		names = append(names, name)
	}
	slices.Sort(names)
	names = slices.Compact(names)
	if omitted := len(names) - maxListedVoters; omitted > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListedVoters], ", "), omitted)
	}
	return strings.Join(names, ", ")
}

func votesForget(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "forget LOGIN",
		Short: "Undo an account's influence on the filter",
		Long: `Delete the votes of an account and its user mailboxes, or those of one user mailbox. New
mail is judged without them at once. Waiting mail loses a tag that a rescan has given it,
but not one that it got on arrival. The account's own training is not changed.

The account can vote again. To prevent that, set its shared-votes to forbidden.`,
		Example: "  bsmtpd filter votes forget jansen\n  bsmtpd account set jansen --shared-votes forbidden",
		Args:    cli.ExactArgs("LOGIN"),
		RunE: a.WithAccount(func(c *cobra.Command, _ []string, cl *client.Client, login mail.Login) error {
			result, err := cl.ForgetVotes(c.Context(), login)
			if err != nil {
				return err
			}
			return a.PrintResult(result, "deleted %s of %s", output.Plural(result.Deleted, "vote"), login)
		}),
	}
}
