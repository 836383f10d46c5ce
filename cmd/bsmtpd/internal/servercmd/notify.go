package servercmd

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// envNotifySocket is set by a service manager that expects readiness notifications; see sd_notify(3).
const envNotifySocket = "NOTIFY_SOCKET"

// exitConfig is EX_CONFIG of sysexits.h. The systemd unit lists it in RestartPreventExitStatus, and stops
// the socket unit after it.
const exitConfig = 78

const (
	// quorumGrace is how long the start waits for a node that runs but is not ready. A node without a quorum must not
	// block its start job, because its peers may be started only afterward.
	quorumGrace = 10 * time.Second

	readyPollInterval  = 50 * time.Millisecond // until the start is reported as complete
	statusPollInterval = 2 * time.Second       // afterward
	notifyTimeout      = 5 * time.Second
	maxStatusBytes     = 1000
)

// serviceNotifier sends the server's state to the service manager.
type serviceNotifier struct {
	net    host.Net
	socket string
	log    *slog.Logger
}

// send sends one notification, and reports whether that succeeded.
func (s serviceNotifier) send(state string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), notifyTimeout)
	defer cancel()
	conn, err := s.net.Dial(ctx, "unixgram", netip.Addr{}, s.socket)
	if err == nil {
		conn.SetWriteDeadline(time.Now().Add(notifyTimeout))
		_, err = conn.Write([]byte(state))
		conn.Close()
	}
	if err != nil {
		s.log.Warn("cannot notify the service manager", "socket", s.socket, "error", err)
	}
	return err == nil
}

// run reports the start as complete when notReady returns nothing, or after quorumGrace. It keeps the status text
// current until ctx is done, and then reports the shutdown.
func (s serviceNotifier) run(ctx context.Context, notReady func() []string) {
	if s.socket == "" {
		return
	}
	deadline := time.Now().Add(quorumGrace)
	for sent := ""; ; {
		reasons := notReady()
		state, pause := "STATUS="+statusText(reasons), readyPollInterval
		if len(reasons) == 0 || !time.Now().Before(deadline) {
			state, pause, deadline = "READY=1\n"+state, statusPollInterval, time.Time{}
		}
		if state != sent {
			if s.send(state) {
				sent = state
			} else {
				pause = statusPollInterval
			}
		}
		if host.Sleep(ctx, pause) != nil {
			s.send("STOPPING=1\nSTATUS=stopping")
			return
		}
	}
}

// statusText returns the line that "systemctl status" shows. A line break would start another assignment.
func statusText(notReady []string) string {
	if len(notReady) == 0 {
		return "ready"
	}
	text := output.Sanitize("not ready: " + strings.Join(strings.Fields(strings.Join(notReady, "; ")), " "))
	return mail.Truncate(text, maxStatusBytes)
}

// startError gives a failed start the exit code exitConfig if a restart would not help, so that systemd marks the unit
// as failed. Other failures, such as a full disk, are retried. conf is nil if the configuration could not be loaded.
//
// Without a service manager the exit code is unchanged. The same applies to socket activation, where a waiting client
// would restart a failed unit without any delay.
func startError(a *cli.App, conf *config.Config, err error) error {
	if a.Getenv(envNotifySocket) == "" || a.Getenv("LISTEN_FDS") != "" {
		return err
	}
	kind := mail.KindOf(err)
	if conf == nil || kind == mail.Denied || kind == mail.Invalid || errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, fs.ErrPermission) {
		return &cli.ExitError{Code: exitConfig, Err: err}
	}
	if _, filesErr := checkFiles(a, conf); filesErr != nil {
		return &cli.ExitError{Code: exitConfig, Err: err}
	}
	return err
}
