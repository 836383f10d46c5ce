package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/node"
	"bsmtpd/node/config"
)

func clusterInit(a *app) *cobra.Command {
	var o offline
	c := &cobra.Command{
		Use:   "init",
		Short: "make the data directory of a new cluster's first node",
		Long: `Make the data directory of the first node of a new cluster, and say what comes next.
The directory must be new or empty. A server with node.cluster.listen does not do so by
itself: if it had lost its disk, it would be a second cluster that knows no customer.
Further nodes join instead.`,
		Example: "  bsmtpd cluster init --config /etc/bsmtpd/bsmtpd.yaml",
		Args:    exactly(),
		RunE: func(*cobra.Command, []string) error {
			conf, err := o.load(a)
			if err != nil {
				return err
			}
			id, err := node.Init(a.host, conf.Node)
			if err != nil {
				return err
			}
			if a.json() {
				return a.line(map[string]string{"cluster": id.Cluster, "node": id.Node, "data": conf.Node.DataDir})
			}
			fmt.Fprintf(a.out, "%s is the data directory of node %s, the first of cluster %s\n", conf.Node.DataDir, id.Node, id.Cluster)
			fmt.Fprintln(a.out, "start it:             "+o.serve(a))
			at := conf.Node.Cluster.Reached()
			if at == "" {
				a.note("node.cluster.listen is not set: no other node can join it; set it to HOST:PORT first")
				return nil
			}
			fmt.Fprintf(a.out, "then make a token:    bsmtpd cluster token --data %s\n", conf.Node.DataDir)
			_, err = fmt.Fprintf(a.out, "on each other node:   bsmtpd serve --join %s --token-file FILE\n", at)
			return err
		},
	}
	o.add(c, a)
	return c
}

func clusterJoin(a *app) *cobra.Command {
	var o offline
	var token joinToken
	c := &cobra.Command{
		Use:   "join ADDR",
		Short: "make the data directory of a node that joins a cluster",
		Long: `Make the data directory of a node that joins a cluster, without starting it. ADDR is
HOST:PORT of any member: its node.cluster.listen. The token comes from "bsmtpd cluster
token" on a member. "bsmtpd serve --join ADDR" does the same and starts the node.

When it was interrupted, or the answer was lost, say it again: it goes on where it was.
A data directory that is of the cluster already stays as it is.`,
		Example: `  bsmtpd cluster join 192.0.2.1:2600 --token-file token --config /etc/bsmtpd/bsmtpd.yaml`,
		Args:    exactly("ADDR"),
		RunE: func(c *cobra.Command, args []string) error {
			conf, err := o.load(a)
			if err != nil {
				return err
			}
			text, err := token.read(a)
			if err != nil {
				return err
			}
			j, err := node.Join(c.Context(), a.host, conf.Node, args[0], text, version())
			if err != nil {
				return err
			}
			told := fmt.Sprintf("node %s has joined cluster %s; start it with \"%s\"", j.Identity.Node, j.Identity.Cluster, o.serve(a))
			if j.Already {
				told = fmt.Sprintf("node %s is of cluster %s already; nothing was changed. If it was removed there, empty %s and say this again", j.Identity.Node, j.Identity.Cluster, conf.Node.DataDir)
			}
			return a.say(map[string]any{"cluster": j.Identity.Cluster, "node": j.Identity.Node, "data": conf.Node.DataDir, "already": j.Already},
				"%s", told)
		},
	}
	o.add(c, a)
	token.add(c)
	return c
}

// joinToken says by which token a node joins. As a flag everybody on the machine can
// see it while the command runs; it is taken, because it lives for an hour.
type joinToken struct{ text, file string }

func (t *joinToken) add(c *cobra.Command) {
	c.Flags().StringVar(&t.text, "token", "", "the token; others on this machine can see it: --token-file or $"+envToken+" is better")
	c.Flags().StringVar(&t.file, "token-file", "", "file with the token, - for standard input (default: the token in $"+envToken+")")
}

func (t *joinToken) read(a *app) (string, error) {
	switch {
	case t.text != "" && t.file != "":
		return "", usagef("--token and --token-file: say one of them")
	case t.text != "":
		return t.text, nil
	case t.file == "-":
		return a.firstLine()
	case t.file != "":
		return a.secret(t.file)
	}
	if text := a.getenv(envToken); text != "" {
		return strings.TrimSpace(text), nil
	}
	return "", usagef("the token is missing: --token-file FILE, or put it into $%s; \"bsmtpd cluster token\" on a member makes one", envToken)
}

// join makes the data directory of a node that is to join before it serves.
func (a *app) join(ctx context.Context, conf *config.Config, member string, token joinToken) error {
	text, err := token.read(a)
	if err != nil {
		// A service goes on saying --join when its token has long been thrown away.
		if member, merr := node.IsMember(a.host, conf.Node); member || merr != nil {
			return merr
		}
		return err
	}
	j, err := node.JoinPatiently(ctx, a.host, conf.Node, member, text, version(), func(err error) {
		a.note("bsmtpd: %s; trying again", harmless(err.Error()))
	})
	if err == nil && !j.Already {
		a.note("node %s has joined cluster %s", j.Identity.Node, j.Identity.Cluster)
	}
	return err
}
