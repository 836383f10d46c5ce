package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func clusterCommand(a *app) *cobra.Command {
	c := group("cluster", "the nodes together: form, watch, change, back up",
		`Several servers form a cluster: any of them takes mail and pushes it, and mail that
was accepted survives the loss of any minority of them. Three survive the loss of one,
five of two.

A server with node.cluster.listen in its configuration is a cluster of one, and others
join it:

  on the first    bsmtpd cluster init --config FILE
                  bsmtpd serve --config FILE
                  bsmtpd cluster token
  on each other   bsmtpd serve --config FILE --join FIRST:PORT --token-file TOKENFILE

init, join, restore, rescue and resync work on the data directory of a server that is not
running; the others ask a running one, and any member will do.`)
	asking := []*cobra.Command{clusterStatus(a), clusterToken(a), clusterRemove(a), clusterLeave(a), clusterTransfer(a), clusterRotate(a), clusterSnapshot(a), clusterDowngrade(a), clusterBackup(a)}
	for _, sub := range asking {
		a.dataFlag(sub)
		a.serverFlags(sub)
	}
	offline := []*cobra.Command{clusterInit(a), clusterJoin(a), clusterRestore(a), clusterRescue(a), clusterResync(a)}
	for _, sub := range offline {
		a.dataFlag(sub)
	}
	c.AddCommand(asking...)
	c.AddCommand(offline...)
	a.outputFlag(c)
	return c
}

func clusterStatus(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "list the nodes: roles, how far each is, disk, version, certificate",
		Long: `List the nodes of the cluster, as the one that is asked sees them.

LAG is how many changes a node is behind the leader, CONTACT how long ago it heard of
the leader, CLOCK how far its clock is ahead of the middle of all. A learner has everything and no vote. One that is joining was let in and
does not get the log yet.

Exit code 1: a node does not answer or is not ready, its clock is wrong, or none leads.`,
		Example: `  bsmtpd cluster status
  bsmtpd cluster status -o json | jq '.members[] | {node, role, lag}'`,
		Args: exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			s, err := cl.Cluster(c.Context())
			if err != nil {
				return err
			}
			if a.json() {
				err = a.line(s)
			} else {
				err = a.clusterTable(s, time.Now())
			}
			if err != nil {
				return err
			}
			return unwell(s)
		},
	}
}

// unwell is what is wrong with a cluster; nil: nothing.
func unwell(s wire.Cluster) error {
	var wrong []string
	if s.Leader == "" {
		wrong = append(wrong, "no node leads, so start those that are missing, and if too few will ever come back, see \"bsmtpd cluster rescue --help\"")
	}
	if !slices.ContainsFunc(s.Members, func(m wire.ClusterMember) bool { return m.Node == s.Node }) {
		wrong = append(wrong, s.Node+", which was asked, is no member: it was removed, or was not let in yet")
	}
	for _, m := range s.Members {
		switch {
		case !m.Reachable:
			wrong = append(wrong, m.Node+" does not answer")
		case !m.Ready:
			wrong = append(wrong, m.Node+" is not ready: "+strings.Join(m.Reasons, "; "))
		case clockOff(m).Abs() > maxClockOff:
			wrong = append(wrong, fmt.Sprintf("the clock of %s is off by %s", m.Node, clockOff(m)))
		}
	}
	if len(wrong) == 0 {
		return nil
	}
	return errors.New("the cluster is not well: " + strings.Join(wrong, "; "))
}

// maxClockOff is how far a node's clock may be from the others'.
const maxClockOff = 10 * time.Second

func clockOff(m wire.ClusterMember) time.Duration {
	return (time.Duration(m.ClockOffMS) * time.Millisecond).Round(time.Second)
}

// clusterTable writes the members for people.
func (a *app) clusterTable(s wire.Cluster, now time.Time) error {
	leader := s.Leader
	if leader == "" {
		leader = "none"
	}
	if !a.csv() {
		fmt.Fprintf(a.out, "cluster %s, leader %s, term %d\n", harmless(s.Cluster), harmless(leader), s.Term)
	}
	t := a.table("NODE", "ROLE", "ADDRESS", "SITE", ">CONTACT", ">APPLIED", ">LAG", ">CLOCK", ">DISK FREE", "VERSION", ">CERTIFICATE", "READY").withNotes()
	for _, m := range s.Members {
		contact, applied, lag, clock, disk, ready := "", "", "", "", "", "no answer"
		if m.Reachable {
			contact, applied, lag, clock = "unknown", fmt.Sprint(m.Applied), fmt.Sprint(m.Lag), clockOff(m).String()
			if m.LastContactMS >= 0 {
				contact = fmt.Sprint(time.Duration(m.LastContactMS) * time.Millisecond)
			}
			if m.DiskFree >= 0 {
				disk = a.size(m.DiskFree)
			}
			ready = yesNo(m.Ready)
		}
		t.row(m.Node, m.Role, m.Address, m.Site, contact, applied, lag, clock, disk, m.Version, a.when(now, m.CertificateUntil), ready)
		for _, r := range m.Reasons {
			if r != wire.NoAnswer { // the column says so
				t.note("because", r)
			}
		}
		t.note("encryption", m.Encryption.String())
		for _, w := range m.Warnings {
			t.note("WARNING", w)
		}
	}
	if err := t.end(); err != nil || a.csv() {
		return err
	}
	a.confinedNodes(s.Members)
	if s.TwoVotes() {
		fmt.Fprintln(a.out, "Two nodes have a vote, so no mail is taken when either is gone. Let a third join, however small, or give one no vote (node.cluster.learner).")
	}
	return nil
}

// confinedNodes writes a line for all nodes that are confined alike.
func (a *app) confinedNodes(members []wire.ClusterMember) {
	var kinds []string
	nodes := map[string][]string{}
	for _, m := range members {
		kind := m.Confinement.String()
		if nodes[kind] == nil {
			kinds = append(kinds, kind)
		}
		nodes[kind] = append(nodes[kind], m.Node)
	}
	for _, kind := range kinds {
		fmt.Fprintln(a.out, harmless(fmt.Sprintf("confined (%s): %s", strings.Join(nodes[kind], ", "), kind)))
	}
}

func clusterToken(a *app) *cobra.Command {
	var uses int
	var life string
	c := &cobra.Command{
		Use:   "token",
		Short: "make a token by which a new node joins",
		Long: `Make a token by which a new node joins, and print it. Whoever has it can join, so
carry it like a password and let it live no longer than it takes.`,
		Example: `  bsmtpd cluster token > token
  bsmtpd cluster token --uses 2 --life 10m
  bsmtpd cluster token list
  bsmtpd cluster token drop 5b0a91c2d7e8f013`,
		Args: exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			d, err := mail.ParseDuration(life)
			if err != nil {
				return usagef("--life: %v", err)
			}
			if uses < 1 || uses > 100 {
				return usagef("--uses %d: use 1 to 100", uses)
			}
			if d < time.Minute || d > 30*24*time.Hour {
				return usagef("--life %s: use 1m to 30d", life)
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			t, err := cl.MakeClusterToken(c.Context(), wire.ClusterTokenOrder{Uses: uses, LifeSeconds: int64(d / time.Second)})
			if err != nil {
				return err
			}
			if a.json() {
				return a.line(t)
			}
			if isTerminal(a.err) {
				a.note("lets in %s until %s; on the new node: bsmtpd serve --join ADDR --token-file FILE", plural(int64(t.Uses), "node"), moment(t.Expires))
			}
			_, err = fmt.Fprintln(a.out, harmless(t.Token))
			return err
		},
	}
	c.Flags().IntVar(&uses, "uses", 1, "how many nodes it lets in")
	c.Flags().StringVar(&life, "life", "1h", "how long: 10m, 1h, 1d")
	c.AddCommand(clusterTokenList(a), clusterTokenDrop(a))
	return c
}

func clusterTokenList(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "list the tokens that have not expired",
		Example: "  bsmtpd cluster token list",
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			all, err := cl.ClusterTokens(c.Context())
			if err != nil {
				return err
			}
			t := a.table("ID", ">USES", "USED BY", "EXPIRES")
			for _, tok := range all {
				if a.json() {
					if err := a.line(tok); err != nil {
						return err
					}
					continue
				}
				t.row(tok.ID, fmt.Sprint(tok.Uses), strings.Join(tok.Used, " "), moment(tok.Expires))
			}
			if len(all) == 0 && !a.json() {
				a.note("there are no tokens")
			}
			return t.end()
		},
	}
}

func clusterTokenDrop(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "drop ID",
		Short:   "withdraw a token",
		Long:    "Withdraw a token. Nodes that have joined by it stay.",
		Example: "  bsmtpd cluster token drop 5b0a91c2d7e8f013",
		Args:    exactly("ID"),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			if err := cl.DropClusterToken(c.Context(), args[0]); err != nil {
				return err
			}
			return a.say(map[string]string{"dropped": args[0]}, "token %s lets nobody in any more", harmless(args[0]))
		},
	}
}

func clusterRemove(a *app) *cobra.Command {
	var why string
	c := &cobra.Command{
		Use:   "remove NODE",
		Short: "remove a node for good",
		Long: `Remove a node for good: a dead one that is replaced, or one that is not needed any
more. The others go on without its vote, and its certificates are revoked. Its name is
free; with its old data directory it does not come back.`,
		Example: `  bsmtpd cluster remove n3 --reason "mainboard died"`,
		Args:    exactly("NODE"),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			r, err := cl.RemoveMember(c.Context(), args[0], why)
			if err != nil {
				return err
			}
			return a.sayRemoved(r)
		},
	}
	c.Flags().StringVar(&why, "reason", "", "why; for the audit")
	return c
}

func (a *app) sayRemoved(r wire.ClusterRemoved) error {
	if err := a.say(r, "node %s is removed; its certificates are revoked", harmless(r.Node)); err != nil {
		return err
	}
	if len(r.Tokens) > 0 {
		a.note("withdrawn, because they had let it in: token %s", harmless(strings.Join(r.Tokens, ", ")))
	}
	return nil
}

func clusterLeave(a *app) *cobra.Command {
	var why string
	c := &cobra.Command{
		Use:   "leave",
		Short: "remove the node that is asked",
		Long: `Remove the node that is asked, which is the one on this machine unless --server says
another. If it leads, another takes the lead first. Afterwards stop it: it takes no mail
any more, and to come back it needs an empty data directory and a new token.`,
		Example: "  bsmtpd cluster leave && systemctl disable --now bsmtpd",
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			s, err := cl.Cluster(c.Context())
			if err != nil {
				return err
			}
			r, err := cl.RemoveMember(c.Context(), s.Node, why)
			if err != nil {
				return err
			}
			return a.sayRemoved(r)
		},
	}
	c.Flags().StringVar(&why, "reason", "", "why; for the audit")
	return c
}

func clusterTransfer(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "transfer [NODE]",
		Short: "let another node lead",
		Long: `Let another node lead: the one that is named, or the one that has the most of the
log. A node that stops gives the lead away by itself.`,
		Example: `  bsmtpd cluster transfer
  bsmtpd cluster transfer n2`,
		Args: atMost("NODE"),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			to := ""
			if len(args) > 0 {
				to = args[0]
			}
			l, err := cl.Transfer(c.Context(), to)
			if err != nil {
				return err
			}
			return a.say(l, "node %s leads", harmless(l.Leader))
		},
	}
}

func clusterRotate(a *app) *cobra.Command {
	var why string
	c := &cobra.Command{
		Use:   "rotate",
		Short: "exchange the authority that makes the nodes' certificates",
		Long: `Exchange the authority that makes the nodes' certificates, while all run. Do that when a
node's disk, or what was on it, came into other hands: with the key on it one can pass for a
member before nodes that join. Remove that node first.

All nodes get new certificates within seconds, and those that are off when they come back.
Tokens that are not used yet are withdrawn, for they name the old authority.`,
		Example: `  bsmtpd cluster rotate --reason "disk of n3 was stolen"`,
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			r, err := cl.Rotate(c.Context(), why)
			if err != nil {
				return err
			}
			if err := a.say(r, "the cluster has a new authority"); err != nil {
				return err
			}
			if len(r.Tokens) > 0 {
				a.note("withdrawn: token %s", harmless(strings.Join(r.Tokens, ", ")))
			}
			if len(r.Pending) > 0 {
				a.note("no new certificate yet, but as soon as it is there: node %s", harmless(strings.Join(r.Pending, ", ")))
			}
			return nil
		},
	}
	c.Flags().StringVar(&why, "reason", "", "why; for the audit")
	return c
}

func clusterSnapshot(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "snapshot",
		Short: "cut the log of the node that is asked",
		Long: `Cut the log of the node that is asked as far as can be. It does so by itself, by the
bytes of the log and when space is short; this makes room at once.`,
		Example: "  bsmtpd cluster snapshot",
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			if err := cl.Snapshot(c.Context()); err != nil {
				return err
			}
			return a.say(map[string]bool{"begun": true}, "the log is being cut")
		},
	}
}
