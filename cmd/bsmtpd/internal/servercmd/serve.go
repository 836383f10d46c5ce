package servercmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/host"
	"bsmtpd/node"
	"bsmtpd/node/config"
)

// ServeCommand returns "bsmtpd serve".
func ServeCommand(a *cli.App) *cobra.Command {
	var file string
	var sets []string
	var init bool
	var member string
	var token joinToken
	c := &cobra.Command{
		Use:   "serve",
		Short: "Run the server",
		Long: `Run the server until it receives SIGTERM or SIGINT. The configuration is reloaded on
SIGHUP and whenever its file changes.

Without a configuration, the server is a single node on localhost, with SMTP on port 2525,
RADIUS accounting on 18130/udp (secret testing123), the HTTP API on 8025, and its data in
./data.

A standalone server creates its data directory if it is missing. If the directory exists
but is empty, the server starts only with --init, because an empty directory often means
that a disk is not mounted.

A cluster node (one with node.cluster.listen set) never initializes itself, even with
--init. Create the first node with "bsmtpd cluster init", and join the others to it.

With --join HOST:PORT, a node with a new or empty data directory joins a cluster before it
starts. Give the address of any member, and run "bsmtpd cluster token" on that member to
create the join token. A node that has already joined ignores --join, so the flag can stay
in a service unit.

After binding its ports, the server drops privileges and restricts its file access and
system calls (node.user, node.confine). With systemd socket activation, the inherited
sockets are used for the configured addresses.`,
		Example: `  bsmtpd serve
  bsmtpd serve --data /var/lib/bsmtpd/data --config /etc/bsmtpd/bsmtpd.yaml
  bsmtpd serve --set smtpd.listen=127.0.0.1:25 --set node.log.level=debug
  bsmtpd serve --config /etc/bsmtpd/bsmtpd.yaml --join 192.0.2.1:2600 --token-file token`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			source, err := source(a, file, sets)
			if err != nil {
				return err
			}
			if member == "" && (token.text != "" || token.file != "") {
				return cli.Usagef("--token and --token-file require --join ADDR")
			}
			return serve(c.Context(), a, source, member != "", func(conf *config.Config) error {
				if member == "" {
					return node.CheckDataDirExists(a.Host, conf.Node)
				}
				return join(c.Context(), a, conf, member, token)
			}, init)
		},
	}
	f := c.Flags()
	f.StringVar(&file, "config", a.Getenv("BSMTPD_CONFIG"), "configuration file (default $BSMTPD_CONFIG, if set)")
	f.StringArrayVar(&sets, "set", nil, "setting as key=value; overrides the file and the environment")
	f.BoolVar(&init, "init", false, "initialize an empty data directory for a new standalone server (no node.cluster.listen)")
	f.StringVar(&member, "join", "", "HOST:PORT of a cluster member to join, if the data directory is new or empty")
	token.add(c)
	return c
}

// source says where the settings come from: file, environment and flags.
func source(a *cli.App, file string, sets []string) (config.Options, error) {
	o := config.Options{FS: a.Host.FS, File: file, Environ: a.Environ, Flags: map[string]string{}}
	for _, s := range sets {
		key, value, ok := strings.Cut(s, "=")
		if !ok {
			return o, cli.Usagef("--set %s: expected key=value, for example --set node.log.level=debug", s)
		}
		o.Flags[key] = value
	}
	if a.DataDir != "" {
		o.Flags["node.data_dir"] = a.DataDir
	}
	// It says where the commands find the server. A file that names another directory
	// is about another server, and must not be taken for this one.
	o.DataDir = a.Getenv(cli.EnvData)
	// The installed server works in its own folder, and whoever asks about it by its file is elsewhere.
	if o.DataDir == "" && filepath.Dir(file) == "/etc/bsmtpd" {
		o.DataDir = a.DefaultDataDir()
	}
	return o, nil
}

// warnings are those of the settings, and of what the system says in their place. Who tries a server
// without a configuration is not to be bothered.
func warnings(a *cli.App, conf *config.Config, file string) []string {
	out := conf.Warnings()
	if conf.Node.Hostname != "" || file == "" || a.Host.Name == nil {
		return out
	}
	if w := config.HostnameWarning(a.Host.Name()); w != "" {
		out = append(slices.Clone(out), "node.hostname is not set, so the system hostname is used: "+w)
	}
	return out
}

// serve runs the server. first is done before the data directory is opened. The process is
// confined for good, so a test runs it as a program.
func serve(ctx context.Context, a *cli.App, source config.Options, joins bool, first func(*config.Config) error, init bool) (err error) {
	conf, err := config.Load(source)
	if err != nil {
		return err
	}
	handed, err := host.InheritSockets(a.Host.Net, a.Getenv("LISTEN_PID"), a.Getenv("LISTEN_FDS"))
	if err != nil {
		return err
	}
	a.Host.Net = handed
	made, err := asUser(source, conf, joins || conf.Node.Cluster.Listen == "", func() error { return first(conf) })
	defer func() { // an empty one would be taken for a disk that is not mounted
		if names, _ := a.Host.FS.List(conf.Node.DataDir); made && err != nil && len(names) == 0 && a.Host.FS.Remove(conf.Node.DataDir) != nil {
			err = fmt.Errorf("%w; %s was created, so use --init at the next start", err, conf.Node.DataDir)
		}
	}()
	if err != nil {
		return err
	}
	endKeyProcess, err := startKeyProcess(a, conf.Node.Encryption.KeyCommand)
	if err != nil {
		return err
	}
	defer endKeyProcess()
	collectAt(a, conf.Node.GCPercent, debug.SetGCPercent)
	log, level, lines := node.NewLog(a.Err, conf.Node.Log)
	defer lines.Close()
	// Whoever reads the log may go: journald that is restarted, a pipe that ends. Unasked, Go ends the program with the
	// next line, and systemd takes that for a wish to stop. That holds to the last line, which may say why the server ends.
	pipe := make(chan os.Signal, 1)
	signal.Notify(pipe, syscall.SIGPIPE)
	for _, w := range warnings(a, conf, source.File) {
		log.Warn("configuration warning", "why", w)
	}
	n, err := node.New(node.Options{Config: conf, Source: source, Host: a.Host, Log: log, Level: level, LogError: lines.Err, Version: cli.Version(), Init: init || made,
		EnterSandbox: confinement(source, conf, handed)})
	if err != nil {
		return err
	}
	listens := n.ListenAddrs()
	for _, key := range slices.Sorted(maps.Keys(listens)) {
		fmt.Fprintf(a.Err, "%-20s %s\n", key, strings.Join(listens[key], ", "))
	}
	fmt.Fprintf(a.Err, "%-20s %s\n", "data", conf.Node.DataDir)
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	defer signal.Stop(hup)
	ended := make(chan struct{})
	defer close(ended)
	go func() {
		for {
			select {
			case <-hup:
				n.Reload()
			case <-ended:
				return
			}
		}
	}()
	if err := n.Run(ctx); err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}
