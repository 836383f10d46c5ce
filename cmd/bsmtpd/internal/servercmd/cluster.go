package servercmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// ClusterCommand returns the "bsmtpd cluster" command.
func ClusterCommand(a *cli.App) *cobra.Command {
	c := cli.Group("cluster", "Manage cluster nodes and backups",
		`In a cluster, every node accepts and delivers mail. Accepted mail survives the loss of any
minority of the nodes: three nodes tolerate one failure, and five tolerate two.

A server with node.cluster.listen set is a single-node cluster that other nodes can join:

  first node    bsmtpd cluster init --config FILE
                bsmtpd serve --config FILE
                bsmtpd cluster token
  other nodes   bsmtpd serve --config FILE --join FIRST:PORT --token-file TOKENFILE

init, join, restore, rescue and resync operate on the data directory of a stopped server.
The other commands connect to any running node.`)
	online := []*cobra.Command{clusterStatus(a), clusterToken(a), clusterRemove(a), clusterLeave(a), clusterTransfer(a), clusterRotateCA(a),
		clusterSnapshot(a), clusterFinalize(a), clusterBackup(a), clusterAdopt(a)}
	for _, sub := range online {
		a.AddDataFlag(sub)
		a.AddServerFlags(sub)
	}
	offline := []*cobra.Command{clusterInit(a), clusterJoin(a), clusterRestore(a), clusterRescue(a), clusterResync(a)}
	for _, sub := range offline {
		a.AddDataFlag(sub)
	}
	c.AddCommand(online...)
	c.AddCommand(offline...)
	a.AddOutputFlag(c)
	return c
}

func clusterStatus(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show each node's role, lag, disk space, version and certificate",
		Long: `List the cluster's nodes as seen by the node you are connected to.

LAG is the number of Raft log entries by which a node trails the leader. CONTACT is the
time since its last contact with the leader. CLOCK is how far its clock differs from the
median of all nodes' clocks.

A node shown as "learner" has a full copy of the data but does not vote. A node shown as
"joining" has been admitted to the cluster but does not receive data yet.

A node that is new or far behind fetches the mail that it lacks. The line below it then
shows its progress and the time remaining, or why it is stuck.

The exit code is 1 if there is no leader, or if a node is unreachable, is not ready or has
an incorrect clock.`,
		Example: `  bsmtpd cluster status
  bsmtpd cluster status -o json | jq '.members[] | {node, role, lag}'`,
		Args: cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			s, err := cl.Cluster(c.Context())
			if err != nil {
				return err
			}
			if a.JSON() {
				err = a.PrintJSON(s)
			} else {
				err = showClusterStatus(a, s, time.Now())
			}
			if err != nil {
				return err
			}
			return checkClusterHealth(s)
		}),
	}
}

// checkClusterHealth returns an error that lists the cluster's problems, or nil if it is healthy.
func checkClusterHealth(s wire.Cluster) error {
	var problems []string
	hasMissing := slices.ContainsFunc(s.Members, func(m wire.ClusterMember) bool { return !m.Reachable })
	if s.Leader == "" && !hasMissing {
		problems = append(problems, "no leader is known to "+s.Node)
	} else if s.Leader == "" {
		problems = append(problems, "no leader (start the missing nodes; if quorum is permanently lost, see \"bsmtpd cluster rescue --help\")")
	}
	if !slices.ContainsFunc(s.Members, func(m wire.ClusterMember) bool { return m.Node == s.Node }) {
		problems = append(problems, "the queried node "+s.Node+" is not a member: it was removed or has not been admitted yet")
	}
	for _, m := range s.Members {
		skew, isClockWrong := m.ClockSkew()
		switch {
		case !m.Reachable:
			problems = append(problems, m.Node+" is unreachable")
		case !m.Ready:
			problems = append(problems, m.Node+" is not ready: "+strings.Join(m.Reasons, "; "))
		case isClockWrong:
			problems = append(problems, fmt.Sprintf("the clock of %s is off by %s", m.Node, skew))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return errors.New("the cluster is unhealthy: " + strings.Join(problems, "; "))
}

// showClusterStatus prints the cluster's members as a table.
func showClusterStatus(a *cli.App, s wire.Cluster, now time.Time) error {
	leader := cmp.Or(s.Leader, "none")
	if !a.CSV() {
		a.Printf("cluster %s, leader %s, term %d, protocol %d\n", output.Sanitize(s.Cluster), output.Sanitize(leader), s.Term, s.Speaks)
	}
	t := a.Table("NODE", "ROLE", "ADDRESS", "SITE", ">CONTACT", ">APPLIED", ">LAG", ">CLOCK", ">DISK FREE", "VERSION",
		">CERTIFICATE", "READY").WithNotes()
	for i, m := range s.Members {
		contact, applied, lag, clock, disk, ready := "", "", "", "", "", "no answer"
		if m.Reachable {
			skew, _ := m.ClockSkew()
			contact, applied, lag, clock = "unknown", fmt.Sprint(m.Applied), fmt.Sprint(m.Lag), skew.String()
			if m.LastContactMS >= 0 {
				contact = fmt.Sprint(time.Duration(m.LastContactMS) * time.Millisecond)
			}
			if m.DiskFree >= 0 {
				disk = a.Size(m.DiskFree)
			}
			ready = output.YesNo(m.Ready)
		}
		version := m.Version
		if !a.CSV() {
			version = output.Version(m.Version, m.Speaks)
		}
		t.Row(m.Node, m.Role, m.Address, m.Site, contact, applied, lag, clock, disk, version,
			a.Until(now, m.CertificateUntil), ready)
		for _, r := range m.Reasons {
			if r != wire.MemberUnreachable { // the READY column already shows "no answer"
				t.Note(a.Label("reason", "because"), r)
			}
		}
		t.Note("encryption", m.Encryption.String())
		for _, w := range m.WarningsWithTopics() {
			if !isRepeatedFault(s.Members, i, w) {
				t.Note("WARNING", w.Text)
			}
		}
	}
	if err := t.Flush(); err != nil || a.CSV() {
		return err
	}
	showNodeSandboxes(a, s.Members)
	if s.Rollback != nil {
		a.Println("rollback:", output.Sanitize(output.RollbackWindow(now, s.Rollback)))
	}
	if s.HasTwoVoters() {
		a.Println("With two voters, the cluster stops accepting mail if either fails. " +
			"Add a third node, even a small one, or make one node a learner (node.cluster.learner).")
	}
	return nil
}

// isRepeatedFault reports whether a warning of members[i] names a degraded node and is shown elsewhere: under that
// node if it has the warning, and otherwise under the first that has it.
func isRepeatedFault(members []wire.ClusterMember, i int, w wire.Warning) bool {
	if w.Cause != wire.WarningDegraded || w.Node == members[i].Node {
		return false
	}
	for j, m := range members {
		takesPrecedence := j < i || m.Node == w.Node
		if takesPrecedence && slices.Contains(m.Warnings, w.Text) {
			return true
		}
	}
	return false
}

// showNodeSandboxes prints one line for each distinct sandbox status, with the nodes that have it.
func showNodeSandboxes(a *cli.App, members []wire.ClusterMember) {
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
		a.Println(output.Sanitize(fmt.Sprintf("sandbox (%s): %s", strings.Join(nodes[kind], ", "), kind)))
	}
}

func clusterToken(a *cli.App) *cobra.Command {
	var uses int
	var ttl string
	c := &cobra.Command{
		Use:   "token",
		Short: "Create a join token for a new node",
		Long: `Create and print a join token. Anyone who has the token can add a node to the cluster, so
treat it like a password and keep its lifetime short.`,
		Example: `  bsmtpd cluster token > token
  bsmtpd cluster token --uses 2 --ttl 10m
  bsmtpd cluster token list
  bsmtpd cluster token revoke 5b0a91c2d7e8f013`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			d, err := mail.ParseDuration(ttl)
			if err != nil {
				return cli.Usagef("--ttl: %v", err)
			}
			if uses < 1 || uses > 100 {
				return cli.Usagef("--uses %d: use 1 to 100", uses)
			}
			if d < time.Minute || d > 30*24*time.Hour {
				return cli.Usagef("--ttl %s: use 1m to 30d", ttl)
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			t, err := cl.CreateClusterToken(c.Context(), wire.ClusterTokenRequest{Uses: uses, LifeSeconds: int64(d / time.Second)})
			if err != nil {
				return err
			}
			if a.JSON() {
				return a.PrintJSON(t)
			}
			if output.IsTerminal(a.Err) {
				a.Note("valid for %s until %s; on the new node, run \"bsmtpd quickstart HOSTNAME --join TOKEN@ADDR\" or, if it has a configuration, \"bsmtpd cluster join ADDR --token-file FILE --config CONFIG\"; ADDR is this node's cluster address", output.Plural(t.Uses, "node"), output.Timestamp(t.Expires))
			}
			_, err = fmt.Fprintln(a.Out, output.Sanitize(t.Token))
			return err
		},
	}
	c.Flags().IntVar(&uses, "uses", 1, "number of nodes that can join with the token")
	c.Flags().StringVar(&ttl, "ttl", "1h", "token lifetime, such as 10m, 1h or 1d")
	c.AddCommand(clusterTokenList(a), clusterTokenRevoke(a))
	return c
}

func clusterTokenList(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List unexpired join tokens",
		Example: "  bsmtpd cluster token list",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			tokens, err := cl.ClusterTokens(c.Context())
			if err != nil {
				return err
			}
			list := cli.List[wire.ClusterToken]{
				Columns: []string{"ID", ">USES", "USED BY", "EXPIRES"},
				Row: func(t *output.Table, tok wire.ClusterToken) {
					t.Row(tok.ID, fmt.Sprint(tok.Uses), strings.Join(tok.Used, " "), output.Timestamp(tok.Expires))
				},
				Empty: "there are no tokens",
			}
			return list.PrintSlice(a, tokens)
		}),
	}
}

func clusterTokenRevoke(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "revoke ID",
		Short:   "Revoke a join token",
		Long:    "Revoke a join token. Nodes that have already joined with it are not affected.",
		Example: "  bsmtpd cluster token revoke 5b0a91c2d7e8f013",
		Args:    cli.ExactArgs("ID"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			if err := cl.RevokeClusterToken(c.Context(), args[0]); err != nil {
				return err
			}
			return a.PrintResult(map[string]string{"dropped": args[0]}, "token %s revoked", output.Sanitize(args[0]))
		}),
	}
}

// removalFlags are the flags of "cluster remove" and "cluster leave".
type removalFlags struct {
	reason string
	force  bool
}

func (f *removalFlags) addTo(c *cobra.Command) {
	cli.AddReasonFlag(c, &f.reason)
	c.Flags().BoolVar(&f.force, "force", false, "remove the node even if the cluster loses its quorum")
}

// remove removes a node and prints the result.
func (f *removalFlags) remove(c *cobra.Command, a *cli.App, cl *client.Client, node string) error {
	remove := cl.RemoveMember
	if f.force {
		remove = cl.ForceRemoveMember
	}
	r, err := remove(c.Context(), node, f.reason)
	if err != nil {
		return err
	}
	if err := a.PrintResult(r, "node %s removed and its certificates revoked", output.Sanitize(r.Node)); err != nil {
		return err
	}
	if len(r.Tokens) > 0 {
		a.Note("revoked the node's join tokens: %s", output.Sanitize(strings.Join(r.Tokens, ", ")))
	}
	return nil
}

func clusterRemove(a *cli.App) *cobra.Command {
	var flags removalFlags
	c := &cobra.Command{
		Use:   "remove NODE",
		Short: "Permanently remove a node",
		Long: `Permanently remove a failed or unneeded node. It no longer counts toward the quorum, and
its certificates are revoked. Its name can be reused, but it cannot rejoin with its old
data directory. If it is started again with that directory, it exits with code 78.

Without --force, the command is refused unless a majority of the remaining voters respond
and are up to date. Remove a lost node before a running one.`,
		Example: `  bsmtpd cluster remove n3 --reason "mainboard died"`,
		Args:    cli.ExactArgs("NODE"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			return flags.remove(c, a, cl, args[0])
		}),
	}
	flags.addTo(c)
	return c
}

func clusterLeave(a *cli.App) *cobra.Command {
	var flags removalFlags
	c := &cobra.Command{
		Use:   "leave",
		Short: "Remove this node from the cluster",
		Long: `Remove the local node, or the node given by --server, from the cluster. If it is the
leader, leadership is transferred first. Stop the node afterward, because it no longer
accepts mail. To rejoin, it needs an empty data directory and a new token.

Without --force, the command is refused unless a majority of the remaining voters respond
and are up to date.`,
		Example: "  bsmtpd cluster leave && systemctl disable --now bsmtpd",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			s, err := cl.Cluster(c.Context())
			if err != nil {
				return err
			}
			return flags.remove(c, a, cl, s.Node)
		}),
	}
	flags.addTo(c)
	return c
}

func clusterTransfer(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "transfer [NODE]",
		Short: "Transfer leadership to another node",
		Long: `Transfer leadership to NODE, or by default to the most up-to-date node. A leader does this
automatically when it shuts down.`,
		Example: `  bsmtpd cluster transfer
  bsmtpd cluster transfer n2`,
		Args: cli.OptionalArgs("NODE"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			target := ""
			if len(args) > 0 {
				target = args[0]
			}
			l, err := cl.Transfer(c.Context(), target)
			if err != nil {
				return err
			}
			return a.PrintResult(l, "node %s is the leader", output.Sanitize(l.Leader))
		}),
	}
}

func clusterRotateCA(a *cli.App) *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use:   "rotate-ca",
		Short: "Rotate the cluster CA",
		Long: `Replace the certificate authority (CA) that issues node certificates, without downtime. Do
this if a node's disk or data is compromised: an attacker with the CA's private key could
pose as a cluster member when a new node joins. Remove the compromised node first.

Running nodes receive new certificates within seconds, and offline nodes when they
reconnect. Unused join tokens are revoked because they refer to the old CA.`,
		Example: `  bsmtpd cluster rotate-ca --reason "disk of n3 was stolen"`,
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			r, err := cl.RotateCA(c.Context(), reason)
			if err != nil {
				return err
			}
			if err := a.PrintResult(r, "cluster CA rotated"); err != nil {
				return err
			}
			if len(r.Tokens) > 0 {
				a.Note("revoked join tokens: %s", output.Sanitize(strings.Join(r.Tokens, ", ")))
			}
			if len(r.Pending) > 0 {
				a.Note("nodes that will receive a new certificate once reachable: %s", output.Sanitize(strings.Join(r.Pending, ", ")))
			}
			return nil
		}),
	}
	cli.AddReasonFlag(c, &reason)
	return c
}

func clusterSnapshot(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "snapshot",
		Short: "Compact this node's Raft log",
		Long: `Compact the Raft log of the node you are connected to, to free disk space now. Nodes also
do this automatically, based on log size and when disk space is low.`,
		Example: "  bsmtpd cluster snapshot",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			if err := cl.Snapshot(c.Context()); err != nil {
				return err
			}
			return a.PrintResult(map[string]bool{"begun": true}, "Raft log compaction started")
		}),
	}
}
