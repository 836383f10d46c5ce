package servercmd

import (
	"cmp"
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
	"sync"
	"syscall"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/host"
	"bsmtpd/host/memory"
	"bsmtpd/node"
	"bsmtpd/node/config"
)

// ServeCommand returns the "bsmtpd serve" command.
func ServeCommand(a *cli.App) *cobra.Command {
	var file string
	var overrides []string
	var init bool
	var joinAddr string
	var token joinTokenFlags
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
in a service unit. A node that was removed from its cluster exits with code 78.

After binding its ports, the server drops privileges and restricts its file access and
system calls (node.user, node.sandbox). With systemd socket activation, the inherited
sockets are used for the configured addresses. Under Type=notify, the server reports when
it is ready.`,
		Example: `  bsmtpd serve
  bsmtpd serve --data /var/lib/bsmtpd/data --config /etc/bsmtpd/bsmtpd.yaml
  bsmtpd serve --set smtpd.listen=127.0.0.1:25 --set node.log.level=debug
  bsmtpd serve --config /etc/bsmtpd/bsmtpd.yaml --join 192.0.2.1:2600 --token-file token`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			source, err := configSource(a, file, overrides)
			if err != nil {
				return err
			}
			if joinAddr == "" && (token.value != "" || token.file != "") {
				return cli.Usagef("--token and --token-file require --join ADDR")
			}
			return serve(c.Context(), a, source, joinAddr != "", func(conf *config.Config) error {
				if joinAddr == "" {
					return node.CheckDataDirExists(a.Host, conf.Node)
				}
				return joinIfNeeded(c.Context(), a, conf, joinAddr, token)
			}, init)
		},
	}
	f := c.Flags()
	f.StringVar(&file, "config", a.Getenv("BSMTPD_CONFIG"), "configuration file (default $BSMTPD_CONFIG, if set)")
	f.StringArrayVar(&overrides, "set", nil, "setting as key=value; overrides the file and the environment")
	f.BoolVar(&init, "init", false, "initialize an empty data directory for a new standalone server (no node.cluster.listen)")
	f.StringVar(&joinAddr, "join", "", "HOST:PORT of a cluster member to join, if the data directory is new or empty")
	token.addTo(c)
	return c
}

// configSource returns the options for loading the configuration from the file, the environment and the flags.
func configSource(a *cli.App, file string, overrides []string) (config.Options, error) {
	o := config.Options{FS: a.Host.FS, File: file, Environ: a.Environ, Flags: map[string]string{}}
	for _, s := range overrides {
		key, value, ok := strings.Cut(s, "=")
		if !ok {
			return o, cli.Usagef("--set %s: expected key=value, for example --set node.log.level=debug", s)
		}
		o.Flags[key] = value
	}
	if a.DataDir != "" {
		o.Flags["node.data_dir"] = a.DataDir
	}
	// The environment variable is how commands locate the server, so it only supplies a default. A file that names
	// a different directory describes another server, which must not be confused with that one.
	o.DataDir = a.Getenv(cli.EnvData)
	// An installed server runs in its own working directory. A command that is given its configuration file runs
	// elsewhere, so the relative default would be wrong.
	if o.DataDir == "" && filepath.Dir(file) == config.ServiceDir {
		o.DataDir = a.DefaultDataDir()
	}
	return o, nil
}

// configWarnings returns the warnings about the configuration, and about the system hostname if node.hostname is
// not set. It omits the hostname warning if there is no configuration file, since the user is then only trying out
// the server.
func configWarnings(a *cli.App, conf *config.Config, file string) []string {
	out := conf.Warnings()
	if conf.Node.Hostname != "" || file == "" || a.Host.Name == nil {
		return out
	}
	if w := config.HostnameWarning(a.Host.Name()); w != "" {
		out = append(slices.Clone(out), "node.hostname is not set, so the system hostname is used: "+w)
	}
	return out
}

// serve runs the server. It calls prepare before the data directory is opened. The sandbox cannot be undone, so
// tests must run serve in a separate process.
func serve(ctx context.Context, a *cli.App, source config.Options, joining bool, prepare func(*config.Config) error, init bool) (err error) {
	source.Starting = true
	if uid := os.Geteuid(); uid != 0 {
		source.User = host.UserName(uid)
	}
	conf, err := config.Load(source)
	if err != nil {
		return startError(a, nil, err)
	}
	source.User = cmp.Or(source.User, conf.Node.User)
	started := false
	defer func() {
		switch {
		case errors.Is(err, node.ErrRemoved):
			err = &cli.ExitError{Code: exitConfig, Err: err}
		case err != nil && !started:
			err = startError(a, conf, err)
		}
	}()
	inherited, err := host.InheritSockets(a.Host.Net, a.Getenv("LISTEN_PID"), a.Getenv("LISTEN_FDS"))
	if err != nil {
		return err
	}
	a.Host.Net = inherited
	created, err := switchUser(source, conf, joining || conf.Node.Cluster.Listen == "", func() error { return prepare(conf) })
	defer func() { // an empty data directory would be mistaken for an unmounted disk
		if names, _ := a.Host.FS.List(conf.Node.DataDir); created && err != nil && len(names) == 0 && a.Host.FS.Remove(conf.Node.DataDir) != nil {
			err = fmt.Errorf("%w; %s was created, so use --init at the next start", err, conf.Node.DataDir)
		}
	}()
	if err != nil {
		return err
	}
	stopKeyProcess, err := startKeyProcess(a, conf.Node.Encryption.KeyCommand)
	if err != nil {
		return err
	}
	defer stopKeyProcess()
	stopDNSHookProcess, err := startDNSHookProcess(a, conf)
	if err != nil {
		return err
	}
	defer stopDNSHookProcess()
	startGCTuner(a, conf.Node.GCPercent, debug.SetGCPercent)
	log, level, logWriter := node.NewLog(a.Err, conf.Node.Log)
	defer logWriter.Close()
	// Catch SIGPIPE, because the log reader may disappear when journald restarts or a pipe closes. By default Go
	// would exit at the next log line, and systemd would treat that as an intentional stop. The handler is never
	// removed, because the same applies to the last line, which may explain why the server exits.
	pipe := make(chan os.Signal, 1)
	signal.Notify(pipe, syscall.SIGPIPE)
	for _, w := range configWarnings(a, conf, source.File) {
		log.Warn("configuration warning", "why", w)
	}
	source.Starting = false // the node uses it for reloads
	n, err := node.New(node.Options{Config: conf, Source: source, Host: a.Host, Log: log, Level: level, LogError: logWriter.Err, Version: cli.Version(), Init: init || created,
		Memory: memory.Limit(), EnterSandbox: sandboxFunc(a.Host, source, conf, inherited)})
	if err != nil {
		return err
	}
	started = true
	addrs := n.ListenAddrs()
	for _, key := range slices.Sorted(maps.Keys(addrs)) {
		fmt.Fprintf(a.Err, "%-20s %s\n", key, strings.Join(addrs[key], ", "))
	}
	fmt.Fprintf(a.Err, "%-20s %s\n", "data", conf.Node.DataDir)
	return runNode(ctx, n, serviceNotifier{a.Host.Net, a.Getenv(envNotifySocket), log})
}

// runNode runs a node until ctx is done. It reloads the configuration on SIGHUP.
func runNode(ctx context.Context, n *node.Node, notifier serviceNotifier) error {
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	defer signal.Stop(hup)
	var wg sync.WaitGroup
	defer wg.Wait()
	running, stop := context.WithCancel(ctx)
	defer stop()
	wg.Go(func() { notifier.run(running, n.NotReady) })
	wg.Go(func() {
		for {
			select {
			case <-hup:
				n.Reload()
			case <-running.Done():
				return
			}
		}
	})
	if err := n.Run(ctx); err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}
