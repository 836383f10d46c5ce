package cli

import (
	"bufio"
	"io"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/host"
)

// The environment that the commands read.
const (
	EnvData    = "BSMTPD_DATA"
	envDataDir = "BSMTPD_NODE_DATA_DIR" // the server's own setting
	envServer  = "BSMTPD_SERVER"
	EnvToken   = "BSMTPD_TOKEN"
)

// socketName is where a server listens in its data directory.
const socketName = "admin.sock"

// App is what the commands share: the streams, and the way to the server.
type App struct {
	In      io.Reader
	Out     *bufio.Writer
	RawOut  io.Writer // what out writes to
	Err     io.Writer
	Environ []string // "NAME=value"
	Args    []string // the command line, without the program

	DataDir    string // --data
	server     string // --server
	tokenFile  string // --token-file
	caFile     string // --ca
	plainToken bool   // --plain-token
	stale      bool   // --stale
	Output     string // -o

	Host host.Host // files and the network

	asOf *wire.AsOf // with stale: how old the last answer was

	Interrupted <-chan struct{} // closed by SIGINT or SIGTERM

	Started bool // a command's own code runs: errors are no longer of usage
}

func NewApp(in io.Reader, out, err io.Writer, environ []string) *App {
	return &App{In: in, Out: bufio.NewWriterSize(out, 64<<10), RawOut: out, Err: err, Environ: environ, Host: host.System()}
}

// Getenv is a variable of the environment; empty: it is not set.
func (a *App) Getenv(name string) string {
	for _, v := range slices.Backward(a.Environ) {
		if value, ok := strings.CutPrefix(v, name+"="); ok {
			return value
		}
	}
	return ""
}

// Open gives the bytes of a file, or standard input for "-".
func (a *App) Open(name string) (io.ReadCloser, error) {
	if name == "-" {
		return io.NopCloser(a.In), nil
	}
	return a.Host.FS.Open(name)
}
