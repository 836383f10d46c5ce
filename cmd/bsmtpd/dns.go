package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail/idn"
)

func dnsCommand(a *app) *cobra.Command {
	return group("dns", "the watch over the DNS of customers' domains", "",
		dnsStatus(a), dnsList(a), dnsCheck(a), dnsSend(a), dnsSkip(a), dnsRound(a))
}

func dnsStatus(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "see how far the watch is, and whether its letters are held",
		Long: `See how far the round through all domains is, how many are wrong, and whether letters are held.
Exit code 1: nothing is watched, or letters wait for you.`,
		Example: "  bsmtpd dns status",
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			s, err := cl.DNSStatus(c.Context())
			if err != nil {
				return err
			}
			if a.json() {
				err = a.line(s)
			} else if s.Off == "" {
				fmt.Fprintf(a.out, "round    %s\ndomains  %d wrong, %d doubted, %d unknown\nletters  %d waiting, %d sent within a day, held beyond %d\n",
					roundWords(&s), s.Wrong, s.Doubted, s.Unknown, s.Waiting, s.Sent, s.Most)
			}
			switch {
			case s.Off != "" || s.Trouble != "":
				return errors.New("no domain is watched: " + s.Off + s.Trouble)
			case s.Held:
				return errors.New(`letters are held, for so many may be a fault of yours; see "bsmtpd dns list", then say "bsmtpd dns send" or "bsmtpd dns skip"`)
			}
			return err
		},
	}
}

func roundWords(s *wire.DNSStatus) string {
	switch {
	case s.Began.IsZero():
		return "about to begin"
	case s.Done:
		return fmt.Sprintf("through %s, ended %s", plural(s.Looked, "domain"), moment(s.Ended))
	}
	return fmt.Sprintf("at %d of %s, began %s", s.Looked, plural(s.Domains, "domain"), moment(s.Began))
}

func dnsList(a *app) *cobra.Command {
	var account, state string
	c := &cobra.Command{
		Use:   "list",
		Short: "list the domains whose DNS is wrong or not known",
		Long: `List the domains that are not known to be right, in order of account. A doubted one was found wrong
once, and waits for its second try. Of an unknown one the resolvers say nothing, or not the same.`,
		Example: "  bsmtpd dns list\n  bsmtpd dns list --state wrong --account jansen",
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			login, err := parseLogin(account)
			if err != nil {
				return err
			}
			if !slices.Contains([]string{"", "wrong", "doubted", "unknown", "removed"}, state) {
				return usagef("--state %s: use wrong, doubted, unknown or removed", state)
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			t, n := a.table("DOMAIN", "ACCOUNT", "STATE", "SINCE", "LETTER", "WHAT"), 0
			for d, err := range cl.DNSDomains(c.Context(), login, state, client.Page{}) {
				if n++; err == nil && a.json() {
					err = a.line(d)
				} else if err == nil {
					t.row(string(d.Domain), string(d.Login), d.State, moment(d.Since), letterWords(&d), faultWords(&d))
				}
				if err != nil {
					return err
				}
			}
			if n == 0 && !a.json() {
				a.note(`the watch knows no such domain; "bsmtpd dns status" says whether it works`)
			}
			return t.end()
		},
	}
	c.Flags().StringVar(&account, "account", "", "only this customer's")
	c.Flags().StringVar(&state, "state", "", "only those that are wrong, doubted, unknown or removed")
	return c
}

// letterWords say what the customer has heard of a domain.
func letterWords(d *wire.DNSDomain) string {
	switch {
	case d.News == "skipped":
		return "dropped"
	case d.News != "":
		return d.News
	case d.Told.IsZero():
		return "-"
	}
	return "sent " + moment(d.Told)
}

func faultWords(d *wire.DNSDomain) string {
	var all []string
	for _, f := range d.Faults {
		if !slices.Contains(all, f.Why) {
			all = append(all, f.Why)
		}
	}
	return cmp.Or(strings.Join(all, "; "), "-")
}

func dnsCheck(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "check DOMAIN",
		Short: "see what a domain's watched records are now, and what they should be",
		Long: `Ask the resolvers about all that is watched of a domain, and show what is found and what should be.
Nothing is written down, and nobody gets a letter. Exit code 1: something is wrong, or DNS does not say.`,
		Example: "  bsmtpd dns check jansen.example",
		Args:    exactly("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			name, cl, err := a.domain(args[0])
			if err != nil {
				return err
			}
			d, err := cl.DNSDomain(c.Context(), name, true)
			if err != nil {
				return err
			}
			if a.json() {
				err = a.line(d)
			} else {
				a.showDNS(&d)
			}
			has := func(state string) bool {
				return slices.ContainsFunc(d.Live, func(r wire.DNSRecord) bool { return r.State == state })
			}
			switch {
			case len(d.Live) == 0:
				return fmt.Errorf(`%s is not watched now: its account is closed, or "bsmtpd dns status" says why; "bsmtpd domain check" looks all the same`, name)
			case has("wrong"):
				return fmt.Errorf("the records of %s must change", name)
			case has("unknown"):
				return fmt.Errorf("DNS does not say now whether all records of %s are right; look again later", name)
			}
			return err
		},
	}
}

func (a *app) showDNS(d *wire.DNSDomain) {
	fmt.Fprintf(a.out, "%s (account %s)\n", idn.Show(string(d.Domain)), d.Login)
	for _, r := range d.Live {
		fmt.Fprintf(a.out, "  %-7s  %-4s  %s\n", r.State, r.Topic, strings.TrimSuffix(harmless(r.Name+": "+r.Why), ": "))
		values := func(title string, all []string) {
			if len(all) == 0 && r.State == "wrong" {
				all = []string{"nothing"}
			}
			for _, v := range all {
				fmt.Fprintf(a.out, "%17s%-9s  %s\n", "", title, harmless(v))
				title = ""
			}
		}
		values("found", r.Found)
		values("should be", r.Wanted)
		if r.Topic == "mx" && len(r.Wanted) > 0 {
			values("", []string{"(in a zone file each name needs a dot at its end)"})
		}
	}
	if !d.Since.IsZero() {
		fmt.Fprintf(a.out, "the watch has it as %s since %s; letter: %s\n", d.State, moment(d.Since), letterWords(d))
	}
}

func dnsSend(a *app) *cobra.Command {
	return a.dnsDecision("send", "leave", &cobra.Command{
		Short: "let the letters leave that are held",
		Long: `Let the letters leave that wait now, however many they are: one a second or so, each after another
look at its domain. What is found later is counted anew. At a terminal it says how many, and asks.`,
		Example: `  bsmtpd dns send --reason "mx3 is new, and all are to name it"`,
	})
}

func dnsSkip(a *app) *cobra.Command {
	return a.dnsDecision("skip", "never leave", &cobra.Command{
		Short: "tell nobody what the letters that wait would tell",
		Long: `Drop the letters that wait now, with those that "dns send" has let go and that have not left yet. Their
domains stay in the list, and their owners hear of the next change. At a terminal it asks.`,
		Example: `  bsmtpd dns skip --reason "they have been like that for years"`,
	})
}

// dnsDecision makes c a command about the letters that wait.
func (a *app) dnsDecision(action, will string, c *cobra.Command) *cobra.Command {
	deed := wire.DNSDeed{Action: action}
	c.Use, c.Args = action, exactly()
	c.Flags().StringVar(&deed.Reason, "reason", "", "for the audit")
	c.RunE = func(c *cobra.Command, _ []string) error {
		cl, err := a.client()
		if err != nil {
			return err
		}
		s, err := cl.DNSStatus(c.Context())
		if err != nil {
			return err
		}
		letters := s.Waiting
		if action == "skip" {
			letters += s.Leaving
		}
		words := fmt.Sprintf("%s that waited will %s", plural(letters, "letter"), will)
		if s.Off == "" && isTerminal(a.in) {
			if a.note("%s", words); !a.sure() {
				return a.nothing("nothing was done")
			}
		}
		if err := cl.DecideDNS(c.Context(), deed); err != nil {
			return err
		}
		return a.say(map[string]any{"action": action, "letters": letters}, "%s", words)
	}
	return c
}

func dnsRound(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "round",
		Short:   "look at all domains anew, as after a setting was mended",
		Example: "  bsmtpd dns round",
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			if err := cl.DecideDNS(c.Context(), wire.DNSDeed{Action: "round"}); err != nil {
				return err
			}
			return a.say(map[string]string{"action": "round"}, "a new round begins within minutes; how far it is: bsmtpd dns status")
		},
	}
}
