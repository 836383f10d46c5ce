package quickstart

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/host/setup"
	"bsmtpd/node"
	"bsmtpd/node/config"
)

const (
	setupTimeout = 2 * time.Minute
	dialTimeout  = 15 * time.Second
)

// run holds the state of one run of the command.
type run struct {
	app *cli.App
	options

	user           setup.User
	rspamd, clamd  string     // addresses of the detected scanners
	detected       *addresses // nil until run.addresses is called
	stoppedService bool
	noPickupDir    bool // the pickup directory could not be created
	serving        bool // a server is already running with this configuration
	result         result
}

func (r *run) warn(format string, args ...any) {
	r.result.Warnings = append(r.result.Warnings, fmt.Sprintf(format, args...))
}

func (r *run) execute(ctx context.Context) error {
	conf, err := r.setUp(ctx)
	if err != nil {
		r.printLogins() // the next run cannot show these passwords
		if errors.Is(err, fs.ErrPermission) && r.user.Name == "" {
			err = fmt.Errorf("%w\nrun this command as root, or choose other paths with --config and --data", err)
		}
		if r.stoppedService {
			err = fmt.Errorf("%w\n%s was stopped; correct the problem and run this command again", err, serviceUnit)
		}
		return err
	}
	if !r.serving {
		r.warnOfBusyPorts(conf)
	}
	r.describe(ctx, conf)
	return r.print(conf)
}

func (r *run) setUp(ctx context.Context) (*config.Config, error) {
	current, err := r.readConfig()
	if err != nil {
		return nil, err
	}
	if config.HasSettings(current) {
		return r.repeat(ctx, current)
	}
	if r.user, err = setup.ServerUser(r.overrides["node.user"], r.dataDir); err != nil {
		return nil, err
	}
	r.rspamd, r.clamd = detectScanners(ctx, r.app.Host.Net)
	if r.invitation != nil {
		return r.join(ctx)
	}
	p, err := r.newPlan(ctx, nil)
	if err != nil {
		return nil, err
	}
	if err := r.setUpFirstNode(ctx, p.config, false); err != nil {
		return nil, err
	}
	err = r.write(p) // may replace p.config
	return p.config, err
}

// readConfig returns the current configuration file, or nil if there is none.
func (r *run) readConfig() ([]byte, error) {
	text, err := config.ReadFile(r.app.Host.FS, r.configFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return text, err
}

func (r *run) errConfigured() error {
	return fmt.Errorf("%s already has other settings, which quickstart does not overwrite; edit that file, move it aside, or choose another with --config", r.configFile)
}

// dialServer connects to the admin socket in the data directory. It returns nil if no server is running there.
func (r *run) dialServer(ctx context.Context) net.Conn {
	conn, err := r.app.Host.Net.Dial(ctx, "unix", netip.Addr{}, r.adminSocket())
	if err != nil {
		return nil
	}
	return conn
}

func (r *run) adminSocket() string { return filepath.Join(r.dataDir, "admin.sock") }

// prepare creates the directories, and stops the service that the package has started without settings.
func (r *run) prepare(ctx context.Context, conf *config.Config) error {
	if err := r.checkReadable(conf); err != nil {
		return err
	}
	if err := r.user.MakeConfigDir(filepath.Dir(r.configFile)); err != nil {
		return err
	}
	if err := r.stopService(ctx); err != nil {
		return err
	}
	if err := r.user.MakeDataDir(r.dataDir); err != nil || conf.Relay.Pickup.Dir == "" {
		return err
	}
	if err := r.user.MakePickupDir(conf.Relay.Pickup.Dir); err != nil { // the service may not create it
		r.noPickupDir = true
		r.warn("the sendmail command will not work: %v; see relay.pickup.dir in doc/howto/relay.md", err)
	}
	return nil
}

// stopService stops the service if it runs on the data directory. It returns an error if another server does.
func (r *run) stopService(ctx context.Context) error {
	conn := r.dialServer(ctx)
	if conn == nil {
		return nil
	}
	defer conn.Close()
	var err error
	if r.forService { // otherwise the service has another configuration, which may have settings
		r.stoppedService, err = setup.StopService(ctx, serviceUnit, conn)
	}
	if err == nil && !r.stoppedService {
		err = fmt.Errorf("a server is running on %s; stop it and run this command again, or choose another directory with --data", r.dataDir)
	}
	return err
}

// checkReadable returns an error if the server's user cannot read an existing file that the configuration names.
func (r *run) checkReadable(conf *config.Config) error {
	names := []string{filepath.Dir(r.configFile)}
	for _, path := range conf.Paths() {
		if path.Access == config.AccessRead {
			names = append(names, path.Name)
		}
	}
	for _, name := range names {
		if err := r.user.CheckReadable(name); err != nil {
			return err
		}
	}
	return nil
}

// setUpFirstNode creates what is missing in the node's data. repeated is true if conf has been written before.
func (r *run) setUpFirstNode(ctx context.Context, conf *config.Config, repeated bool) error {
	if len(r.otherNodes) == 1 {
		r.warn("two nodes tolerate no failure, so use one or three")
	}
	provision := func(ctx context.Context) error { return r.provision(ctx, conf) }
	ctx, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	if r.serving {
		return provision(ctx)
	}
	switch initialized, hasPeers, err := node.InspectDataDir(r.app.Host, r.dataDir); {
	case err != nil:
		return err
	case repeated && !initialized: // a lost disk must not silently become a new server (guarantee C14)
		return fmt.Errorf("%s has been set up before, but its data directory %s is missing or empty; check that its disk is mounted or, to start over, remove %s", r.hostname, r.dataDir, r.configFile)
	case repeated && hasPeers:
		return fmt.Errorf("%s is already a cluster node; start it with \"%s\", and then run this command again", r.hostname, r.startCommand())
	case hasPeers:
		return fmt.Errorf("data directory %s belongs to a cluster; restore this node's configuration, finish its join with --join, or choose another directory with --data", r.dataDir)
	}
	if err := r.prepare(ctx, conf); err != nil {
		return err
	}
	return r.user.Impersonate(func() error { return node.RunIsolated(ctx, r.app.Host, conf, cli.Version(), provision) })
}

// join sets up a further node. The configuration is written before the join is complete; see resumeJoin.
func (r *run) join(ctx context.Context) (*config.Config, error) {
	p, err := r.newPlan(ctx, &config.Inheritance{}) // validates the flags before the token is used
	if err != nil {
		return nil, err
	}
	if err := r.checkInvitation(ctx); err != nil {
		return nil, err
	}
	if err := r.prepare(ctx, p.config); err != nil {
		return nil, err
	}
	var in *config.Inheritance
	err = r.user.Impersonate(func() (err error) {
		in, err = node.FetchInheritance(ctx, r.app.Host, p.config.Node, r.invitation.member, r.invitation.token, cli.Version())
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case in == nil:
		return nil, fmt.Errorf("data directory %s already belongs to this cluster, but %s has no settings; restore that file, or copy and adapt another node's", r.dataDir, r.configFile)
	}
	if p, err = r.newPlan(ctx, in); err != nil {
		return nil, err
	}
	if err := r.checkReadable(p.config); err != nil {
		return nil, err
	}
	if err := r.write(p); err != nil {
		return nil, err
	}
	return p.config, r.resumeJoin(ctx, p.config, in)
}

// warnOfDifferences warns about the member's settings that do not fit the new node or that it lacks.
func (r *run) warnOfDifferences(c *config.Config, in *config.Inheritance) {
	if mx := c.API.MXHosts; len(mx) > 0 && !slices.Contains(mx, r.hostname) {
		r.warn("api.mx_hosts does not list %s; if it is to be an MX host, add it there on every node and publish an MX record", r.hostname)
	}
	missing := slices.DeleteFunc(in.MissingFrom(c), func(key string) bool { // warnOfSources knows which one this node needs
		return key == "delivery.source_addresses" || key == "delivery.public_addresses"
	})
	if len(missing) > 0 {
		r.warn("the member has settings that were not copied; add the required ones to %s before you start this node: %s", r.configFile, strings.Join(missing, ", "))
	}
	memberHasKey := slices.Contains(missing, "node.encryption.key_file") || slices.Contains(missing, "node.encryption.key_command")
	if e := c.Node.Encryption; memberHasKey && e.KeyFile == "" && e.KeyCommand == "" {
		r.warn("the member has an encryption key, but without one this node stores all mail unencrypted; see doc/howto/encryption.md")
	}
}

// checkInvitation finds the common reasons for a failed join while the service is still running.
func (r *run) checkInvitation(ctx context.Context) error {
	token, err := node.ParseJoinToken(r.invitation.token)
	if err == nil {
		err = token.Check(time.Now())
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	return node.CheckSameRelease(ctx, r.app.Host, r.invitation.member, token, cli.Version())
}

// resumeJoin completes a join whose configuration has been written. It changes nothing if the join is complete. in is
// nil if an earlier run fetched the member's settings.
func (r *run) resumeJoin(ctx context.Context, conf *config.Config, in *config.Inheritance) error {
	return r.user.Impersonate(func() (err error) {
		if in == nil {
			if in, err = node.FetchInheritance(ctx, r.app.Host, conf.Node, r.invitation.member, r.invitation.token, cli.Version()); in == nil {
				return err
			}
		}
		r.warnOfDifferences(conf, in)
		_, err = node.Join(ctx, r.app.Host, conf.Node, r.invitation.member, r.invitation.token, cli.Version())
		return err
	})
}
