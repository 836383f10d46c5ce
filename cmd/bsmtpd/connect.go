package main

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
	"bsmtpd/host"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

const (
	maxTokenBytes = 4096
	maxCABytes    = 4 << 20
)

// client finds out where the server is; nothing is connected yet.
func (a *app) client() (*client.Client, error) {
	cl, err := a.connect()
	if err == nil && a.stale {
		cl.ReadStale(func(asOf wire.AsOf) { a.asOf = &asOf })
	}
	return cl, err
}

// customer reads the login that a command is about, and finds out where the server is.
func (a *app) customer(arg string) (mail.Login, *client.Client, error) {
	login, err := parseLogin(arg)
	if err != nil {
		return "", nil, err
	}
	cl, err := a.client()
	return login, cl, err
}

// domain is customer for a command about a domain.
func (a *app) domain(arg string) (mail.Domain, *client.Client, error) {
	name, err := parseDomain(arg)
	if err != nil {
		return "", nil, err
	}
	cl, err := a.client()
	return name, cl, err
}

// tellAge says how old what was read with --stale is.
func (a *app) tellAge() {
	switch {
	case a.asOf == nil:
	case a.asOf.Age < 0:
		a.note("local data from node %s; the time of its last contact with the cluster is unknown", harmless(a.asOf.Node))
	case a.asOf.Age < time.Second:
		a.note("local data from node %s, which is in contact with the cluster", harmless(a.asOf.Node))
	default:
		a.note("local data from node %s, as of %s ago", harmless(a.asOf.Node), span(a.asOf.Age))
	}
}

func (a *app) connect() (*client.Client, error) {
	server := a.serverURL()
	if server == "" {
		return client.Socket(a.host.Net, filepath.Join(a.dataDir(), socketName)), nil
	}
	token, err := a.token()
	if err != nil {
		return nil, err
	}
	sec := client.Security{PlainToken: a.plainToken}
	if a.caFile != "" {
		sec.CA, err = host.ReadFile(a.host.FS, a.caFile, maxCABytes)
		if err == nil {
			sec.CA, err = textfile.Whole(sec.CA)
		}
		if err != nil {
			return nil, fmt.Errorf("read the CA certificates: %w", err)
		}
	}
	cl, err := client.SecureURL(a.host.Net, server, token, sec)
	if err != nil {
		return nil, usagef("%v", err)
	}
	return cl, nil
}

func (a *app) dataDir() string {
	return cmp.Or(a.saidData(), a.usualData())
}

func (a *app) saidData() string { return cmp.Or(a.data, a.getenv(envData), a.getenv(envDataDir)) }

// installed is the folder of a server that the system starts; its data is below it, or right there, as
// older instructions had it.
const installed = "/var/lib/bsmtpd"

// usualData is the data of a server that was started here, or else of the installed one.
func (a *app) usualData() string {
	there := func(path string) bool { _, err := a.host.FS.Stat(path); return err == nil }
	switch {
	case there("data") || !there(installed):
		return "data"
	case there(installed + "/identity.json"):
		return installed
	}
	return installed + "/data"
}

func (a *app) serverURL() string {
	switch {
	case a.server != "":
		return a.server
	case a.data != "": // said on the command line, so it wins over the environment
		return ""
	}
	return a.getenv(envServer)
}

// token reads the bearer token. It is never an argument: everybody on the
// machine can see those.
func (a *app) token() (string, error) {
	if a.tokenFile == "" {
		return a.getenv(envToken), nil
	}
	return a.secret(a.tokenFile)
}

// secret reads a token from a file.
func (a *app) secret(file string) (string, error) {
	b, err := host.ReadFile(a.host.FS, file, maxTokenBytes)
	if err == nil {
		b, err = textfile.Whole(b)
	}
	var large *host.LimitError
	switch {
	case errors.As(err, &large):
		return "", fmt.Errorf("token file %s is larger than %d bytes; it must contain only the token", file, large.Limit)
	case err != nil:
		return "", fmt.Errorf("read the token: %w", err)
	}
	return strings.TrimSpace(string(b)), nil
}

// firstLine reads a token from standard input.
func (a *app) firstLine() (string, error) {
	line, err := bufio.NewReader(textfile.Text(io.LimitReader(a.in, maxTokenBytes))).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return "", fmt.Errorf("read the token: %w", err)
	}
	return strings.TrimSpace(line), nil
}

// hint is what to do about an error of the connection, on lines of its own.
func (a *app) hint(err error) string {
	server := a.serverURL()
	var dial *net.OpError
	failed := mail.KindOf(err) == mail.Unavailable && errors.As(err, &dial)
	switch {
	case server == "" && failed && errors.Is(err, os.ErrPermission):
		return fmt.Sprintf("\nonly root and the server's user can access the socket in %s; use sudo", a.dataDir())
	case server == "" && failed && a.saidData() == "" && a.usualData() != "data":
		return "\nstart the server with \"systemctl start bsmtpd\", or select another with --data DIR or --server URL"
	case server == "" && failed:
		return fmt.Sprintf("\nstart the server with \"bsmtpd serve --data %[1]s\", or select another with --data DIR (currently %[1]s) or --server URL",
			a.dataDir())
	case server != "" && failed:
		return fmt.Sprintf("\ncheck that %s is reachable from this host", server)
	case server != "" && mail.KindOf(err) == mail.Denied && a.tokenFile == "" && a.getenv(envToken) == "":
		return "\nprovide a token with --token-file FILE or $" + envToken
	}
	return ""
}

// quiet errors are those of a reader that went away ("bsmtpd queue list | head").
func quiet(err error) bool { return errors.Is(err, syscall.EPIPE) }
