package servercmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/node"
	"bsmtpd/node/config"
)

func clusterInit(a *cli.App) *cobra.Command {
	var o offlineFlags
	c := &cobra.Command{
		Use:   "init",
		Short: "Initialize the first node of a new cluster",
		Long: `Create the data directory for the first node of a new cluster and print the next steps.
On additional nodes, use "bsmtpd cluster join".

The directory may also belong to a server that has run without other nodes. Its accounts
and mail are kept. If node.name has changed, stop that server first.

This step is required if node.cluster.listen is set. With that setting, "bsmtpd serve"
never creates a cluster by itself, so that a node that has lost its disk cannot start a
second, empty cluster by accident.`,
		Example: "  bsmtpd cluster init --config /etc/bsmtpd/bsmtpd.yaml",
		Args:    cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
			conf, err := o.loadConfig(a)
			if err != nil {
				return err
			}
			id, err := node.Init(a.Host, conf.Node)
			if err != nil {
				return err
			}
			if a.JSON() {
				return a.PrintJSON(map[string]string{"cluster": id.Cluster, "node": id.Node, "data": conf.Node.DataDir})
			}
			a.Printf("initialized %s for node %s, the first node of cluster %s\n", conf.Node.DataDir, id.Node, id.Cluster)
			a.Println("start the node:       " + o.serveCommandLine(a))
			addr := conf.Node.Cluster.AdvertisedAddr()
			if addr == "" {
				a.Note("node.cluster.listen is not set; set it to HOST:PORT so that other nodes can join")
				return nil
			}
			a.Printf("create a join token:  bsmtpd cluster token --data %s\n", conf.Node.DataDir)
			_, err = fmt.Fprintf(a.Out, "on the other nodes:   bsmtpd cluster join %s --token-file FILE --config CONFIG\n", addr)
			return err
		},
	}
	o.addTo(c, a)
	return c
}

func clusterJoin(a *cli.App) *cobra.Command {
	var o offlineFlags
	var token joinTokenFlags
	c := &cobra.Command{
		Use:   "join ADDR",
		Short: "Join a cluster without starting the node",
		Long: `Join a cluster and create the node's data directory, without starting the node. ADDR is
the node.cluster.listen address (HOST:PORT) of any member. Create the token on a member
with "bsmtpd cluster token". "bsmtpd serve --join ADDR" joins and starts in one step.

The directory must be new or empty, or belong to a stopped server that has no other nodes
and has never held an account or mail. That server's files move to the subdirectory
unused-N.

If the command is interrupted or the response is lost, run it again to resume. A data
directory that already belongs to the cluster is left unchanged.`,
		Example: `  bsmtpd cluster join 192.0.2.1:2600 --token-file token --config /etc/bsmtpd/bsmtpd.yaml`,
		Args:    cli.ExactArgs("ADDR"),
		RunE: func(c *cobra.Command, args []string) error {
			conf, err := o.loadConfig(a)
			if err != nil {
				return err
			}
			secret, err := token.read(a)
			if err != nil {
				return err
			}
			j, err := node.Join(c.Context(), a.Host, conf.Node, args[0], secret, cli.Version())
			noteMovedFiles(a, j.MovedTo)
			if err != nil {
				return err
			}
			message := fmt.Sprintf("node %s has joined cluster %s; start it with \"%s\"", j.Identity.Node, j.Identity.Cluster, o.serveCommandLine(a))
			if j.AlreadyMember {
				message = fmt.Sprintf("node %s already belongs to cluster %s; nothing was changed. If the node was removed from the cluster, empty %s and run this command again", j.Identity.Node, j.Identity.Cluster, conf.Node.DataDir)
			}
			return a.PrintResult(map[string]any{"cluster": j.Identity.Cluster, "node": j.Identity.Node, "data": conf.Node.DataDir, "already": j.AlreadyMember},
				"%s", message)
		},
	}
	o.addTo(c, a)
	token.addTo(c)
	return c
}

// joinTokenFlags holds the flags that supply a join token. The value of --token is visible to all local users while
// the command runs. That is tolerated because a token expires after an hour by default.
type joinTokenFlags struct{ value, file string }

func (t *joinTokenFlags) addTo(c *cobra.Command) {
	c.Flags().StringVar(&t.value, "token", "", "join token; visible to other local users, so prefer --token-file or $"+cli.EnvToken)
	c.Flags().StringVar(&t.file, "token-file", "", "file containing the join token, or - for standard input (default: the token in $"+cli.EnvToken+")")
}

func (t *joinTokenFlags) read(a *cli.App) (string, error) {
	switch {
	case t.value != "" && t.file != "":
		return "", cli.Usagef("--token and --token-file are mutually exclusive")
	case t.value != "":
		return t.value, nil
	case t.file == "-":
		return a.ReadTokenLine()
	case t.file != "":
		return a.ReadTokenFile(t.file)
	}
	if secret := a.Getenv(cli.EnvToken); secret != "" {
		return strings.TrimSpace(secret), nil
	}
	return "", cli.Usagef("a join token is required: use --token-file FILE or set $%s; create one with \"bsmtpd cluster token\" on a member", cli.EnvToken)
}

// joinIfNeeded implements "serve --join". It joins the cluster and creates the data directory, unless the node is
// already a member.
func joinIfNeeded(ctx context.Context, a *cli.App, conf *config.Config, member string, token joinTokenFlags) error {
	secret, err := token.read(a)
	if err != nil {
		// A member needs no token: a service unit keeps passing --join long after the token has been deleted.
		if member, merr := node.IsMember(a.Host, conf.Node); member || merr != nil {
			return merr
		}
		return err
	}
	j, err := node.JoinWithRetry(ctx, a.Host, conf.Node, member, secret, cli.Version(), func(err error) {
		a.Note("bsmtpd: %s; retrying", output.Sanitize(err.Error()))
	})
	noteMovedFiles(a, j.MovedTo)
	if err == nil && !j.AlreadyMember {
		a.Note("node %s has joined cluster %s", j.Identity.Node, j.Identity.Cluster)
	}
	return err
}

// noteMovedFiles reports the directory to which a join moved the files of an unused node, if there is one.
func noteMovedFiles(a *cli.App, dir string) {
	if dir != "" {
		a.Note("moved the previous data, which never held an account or mail, to %s; you can delete it", dir)
	}
}
