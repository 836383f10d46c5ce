package cli

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

const (
	maxTokenBytes = 4096
	maxCABytes    = 4 << 20
)

// Client returns an API client for the selected server, and applies --stale. It does not connect yet.
func (a *App) Client() (*client.Client, error) {
	cl, err := a.Connect()
	if err == nil && a.stale {
		cl.ReadStale(func(asOf wire.AsOf) { a.asOf = &asOf })
	}
	return cl, err
}

// AccountClient resolves a login argument with ResolveLogin, and returns the login with an API client.
func (a *App) AccountClient(arg string) (mail.Login, *client.Client, error) {
	login, err := a.ResolveLogin(arg)
	if err != nil {
		return "", nil, err
	}
	cl, err := a.Client()
	return login, cl, err
}

// DomainClient parses a domain argument and returns it with an API client.
func (a *App) DomainClient(arg string) (mail.Domain, *client.Client, error) {
	name, err := ParseDomain(arg)
	if err != nil {
		return "", nil, err
	}
	cl, err := a.Client()
	return name, cl, err
}

// printStaleness reports the age of the data that was read with --stale.
func (a *App) printStaleness() {
	switch {
	case a.asOf == nil:
	case a.asOf.Age < 0:
		a.Note("local data from node %s; the time of its last contact with the cluster is unknown", output.Sanitize(a.asOf.Node))
	case a.asOf.Age < time.Second:
		a.Note("local data from node %s, which is in contact with the cluster", output.Sanitize(a.asOf.Node))
	default:
		a.Note("local data from node %s, as of %s ago", output.Sanitize(a.asOf.Node), output.Duration(a.asOf.Age))
	}
}

// Connect is like Client, but ignores --stale. It uses the server URL if one is set, and the admin socket
// otherwise.
func (a *App) Connect() (*client.Client, error) {
	server := a.serverURL()
	if server == "" {
		return client.Socket(a.Host.Net, filepath.Join(a.effectiveDataDir(), socketName)), nil
	}
	token, err := a.token()
	if err != nil {
		return nil, err
	}
	sec := client.Security{PlainToken: a.plainToken}
	if a.caFile != "" {
		sec.CA, err = host.ReadFile(a.Host.FS, a.caFile, maxCABytes)
		if err == nil {
			sec.CA, err = textfile.Decode(sec.CA)
		}
		if err != nil {
			return nil, fmt.Errorf("read the CA certificates: %w", err)
		}
	}
	cl, err := client.SecureURL(a.Host.Net, server, token, sec)
	if err != nil {
		return nil, Usagef("%v", err)
	}
	return cl, nil
}

func (a *App) effectiveDataDir() string {
	return cmp.Or(a.ExplicitDataDir(), a.DefaultDataDir())
}

// ExplicitDataDir returns the data directory that --data or the environment names, or "".
func (a *App) ExplicitDataDir() string {
	return cmp.Or(a.DataDir, a.Getenv(EnvData), a.Getenv(envDataDir))
}

// installDir is the home directory of a server installed as a system service. The data directory is its
// subdirectory "data" or, in older installations, installDir itself.
const installDir = "/var/lib/bsmtpd"

// DefaultDataDir returns ./data if it exists or no server is installed. Otherwise it returns the installed server's
// data directory.
func (a *App) DefaultDataDir() string {
	exists := func(path string) bool { _, err := a.Host.FS.Stat(path); return err == nil }
	switch {
	case exists("data") || !exists(installDir):
		return "data"
	case exists(installDir + "/identity.json"):
		return installDir
	}
	return installDir + "/data"
}

// IsRemote reports whether the server is selected by its URL, so that local files may belong to another server.
func (a *App) IsRemote() bool { return a.serverURL() != "" }

func (a *App) serverURL() string {
	switch {
	case a.server != "":
		return a.server
	case a.DataDir != "": // --data overrides the environment
		return ""
	}
	return a.Getenv(envServer)
}

// token returns the bearer token from --token-file or the environment. It is never passed as an argument, because
// all local users can see those.
func (a *App) token() (string, error) {
	if a.tokenFile == "" {
		return a.Getenv(EnvToken), nil
	}
	return a.ReadTokenFile(a.tokenFile)
}

// ReadTokenFile reads a token from a file.
func (a *App) ReadTokenFile(file string) (string, error) {
	b, err := host.ReadFile(a.Host.FS, file, maxTokenBytes)
	if err == nil {
		b, err = textfile.Decode(b)
	}
	var tooLarge *host.LimitError
	switch {
	case errors.As(err, &tooLarge):
		return "", fmt.Errorf("token file %s is larger than %d bytes; it must contain only the token", file, tooLarge.Limit)
	case err != nil:
		return "", fmt.Errorf("read the token: %w", err)
	}
	return strings.TrimSpace(string(b)), nil
}

// ReadTokenLine reads a token from standard input.
func (a *App) ReadTokenLine() (string, error) {
	line, err := bufio.NewReader(textfile.NewDecoder(io.LimitReader(a.In, maxTokenBytes))).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return "", fmt.Errorf("read the token: %w", err)
	}
	return strings.TrimSpace(line), nil
}

// connectionHint returns advice for a connection or authentication error, starting with a newline. It returns ""
// for other errors.
func (a *App) connectionHint(err error) string {
	server := a.serverURL()
	var opErr *net.OpError
	dialFailed := mail.KindOf(err) == mail.Unavailable && errors.As(err, &opErr)
	switch {
	case server == "" && dialFailed && errors.Is(err, os.ErrPermission):
		return fmt.Sprintf("\nonly root and the server's user can access the socket in %s; use sudo", a.effectiveDataDir())
	case server == "" && dialFailed && a.ExplicitDataDir() == "" && a.DefaultDataDir() != "data":
		return "\nstart the server with \"systemctl start bsmtpd\", or select another with --data DIR or --server URL"
	case server == "" && dialFailed:
		return fmt.Sprintf("\nstart the server with \"bsmtpd serve --data %[1]s\", or select another with --data DIR (currently %[1]s) or --server URL",
			a.effectiveDataDir())
	case server != "" && dialFailed:
		return fmt.Sprintf("\ncheck that %s is reachable from this host", server)
	case server != "" && mail.KindOf(err) == mail.Denied && a.tokenFile == "" && a.Getenv(EnvToken) == "":
		return "\nprovide a token with --token-file FILE or $" + EnvToken
	}
	return ""
}

// isBrokenPipe reports whether err means that the reader of the output has exited, as in "bsmtpd queue list |
// head".
func isBrokenPipe(err error) bool { return errors.Is(err, syscall.EPIPE) }
