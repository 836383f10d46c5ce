package cli

import (
	"bufio"
	"cmp"
	"io"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/internal/spill"
)

// Environment variables that the commands read.
const (
	EnvData    = "BSMTPD_DATA"
	envDataDir = "BSMTPD_NODE_DATA_DIR" // sets node.data_dir for the server
	envServer  = "BSMTPD_SERVER"
	EnvToken   = "BSMTPD_TOKEN"
)

// socketName is the name of the admin socket in the server's data directory.
const socketName = "admin.sock"

// App holds what all commands share: the standard streams, the global flags and the settings for reaching the
// server.
type App struct {
	In      io.Reader
	Out     *bufio.Writer
	RawOut  io.Writer // the unbuffered writer behind Out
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

	asOf *wire.AsOf // with --stale, the age of the last response

	Interrupted <-chan struct{} // closed by SIGINT or SIGTERM

	Started bool // the command's run function has started; earlier errors are usage errors
}

// NewApp returns an App that uses the given streams and environment, and the real file system and network.
func NewApp(in io.Reader, out, err io.Writer, environ []string) *App {
	return &App{In: in, Out: bufio.NewWriterSize(out, 64<<10), RawOut: out, Err: err, Environ: environ, Host: host.System()}
}

// Getenv returns the value of a variable in a.Environ, or "" if it is not set.
func (a *App) Getenv(name string) string {
	for _, v := range slices.Backward(a.Environ) {
		if value, ok := strings.CutPrefix(v, name+"="); ok {
			return value
		}
	}
	return ""
}

// FileSize returns the size of the file that Open opens, or 0 if it is unknown, as for standard input or a pipe.
func (a *App) FileSize(name string) int64 {
	if info, err := a.Host.FS.Stat(name); name != "-" && err == nil && info.Mode().IsRegular() {
		return info.Size()
	}
	return 0
}

// NewBuffer returns a buffer for data that may not fit in memory. /tmp is not the default, because it often is memory.
func (a *App) NewBuffer() *spill.Buffer {
	return &spill.Buffer{Host: a.Host, Dir: cmp.Or(a.Getenv("TMPDIR"), "/var/tmp")}
}

// Open opens the named file, or standard input if name is "-".
func (a *App) Open(name string) (io.ReadCloser, error) {
	if name == "-" {
		return io.NopCloser(a.In), nil
	}
	return a.Host.FS.Open(name)
}
