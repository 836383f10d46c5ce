package output

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"os"
	"os/signal"

	"golang.org/x/sys/unix"
)

// Terminal control sequences (ECMA-48 and xterm private modes).
const (
	enterAltScreen = "\x1b[?1049h\x1b[?25l\x1b[?7l" // also hides the cursor and disables line wrapping
	exitAltScreen  = "\x1b[?7h\x1b[?25h\x1b[?1049l"
	cursorHome     = "\x1b[H"
	clearLine      = "\x1b[2K"
	clearBelow     = "\x1b[J"
	bold           = "\x1b[1m"
	boldRed        = "\x1b[1;31m"
	resetStyle     = "\x1b[m"
)

// ScreenLine is one line of a full-screen display. Text must not contain control characters.
type ScreenLine struct {
	Text           string
	Heading, Alarm bool
}

// screen is a terminal in full-screen mode.
type screen struct {
	out          *os.File
	in           *os.File      // nil if the input is not a terminal
	savedTermios *unix.Termios // original settings of the input terminal
}

// ShowScreen runs a full-screen display until ctx is canceled or the user types q. It calls draw whenever it
// receives from updated or the window is resized. It restores the terminal before it returns.
func ShowScreen(ctx context.Context, in io.Reader, out *os.File, updated <-chan struct{}, draw func(width, height int) []ScreenLine) error {
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, unix.SIGWINCH, unix.SIGTSTP, unix.SIGCONT, unix.SIGHUP, unix.SIGQUIT)
	defer signal.Stop(signals)
	s, quit := &screen{out: out}, make(chan struct{})
	if f, ok := in.(*os.File); ok {
		if saved, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS); err == nil {
			s.in, s.savedTermios = f, saved
		}
	}
	s.enter()
	defer s.restore()
	if s.in != nil {
		go s.waitForQuitKey(quit)
	}
	for {
		if err := s.redraw(draw); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-quit:
			return nil
		case <-updated:
		case sig := <-signals:
			switch sig {
			case unix.SIGHUP, unix.SIGQUIT:
				return nil
			case unix.SIGTSTP:
				s.restore()
				unix.Kill(unix.Getpid(), unix.SIGSTOP)
				for sig != unix.SIGCONT { // this thread may keep running briefly after SIGSTOP
					sig = <-signals
				}
				s.enter()
			}
		}
	}
}

// enter switches to the alternate screen and disables echo and line buffering. Ctrl-C and Ctrl-Z still send
// signals.
func (s *screen) enter() {
	if s.in != nil {
		t := *s.savedTermios
		t.Lflag &^= unix.ECHO | unix.ICANON
		t.Cc[unix.VMIN], t.Cc[unix.VTIME] = 1, 0
		unix.IoctlSetTermios(int(s.in.Fd()), unix.TCSETS, &t)
	}
	s.out.WriteString(enterAltScreen)
}

func (s *screen) restore() {
	s.out.WriteString(exitAltScreen)
	if s.in != nil {
		unix.IoctlSetTermios(int(s.in.Fd()), unix.TCSETS, s.savedTermios)
	}
}

// waitForQuitKey closes quit when the user types q or the input ends. It may stay blocked after ShowScreen returns,
// which is harmless because the process then exits.
func (s *screen) waitForQuitKey(quit chan<- struct{}) {
	defer close(quit)
	for key := make([]byte, 1); key[0] != 'q' && key[0] != 'Q'; {
		if _, err := s.in.Read(key); err != nil {
			return
		}
	}
}

func (s *screen) redraw(draw func(width, height int) []ScreenLine) error {
	size, err := unix.IoctlGetWinsize(int(s.out.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return err
	}
	height := cmp.Or(int(size.Row), 24)
	lines := draw(cmp.Or(int(size.Col), 80), height)
	b := bytes.NewBufferString(cursorHome)
	for i, l := range lines {
		b.WriteString(clearLine)
		switch {
		case l.Alarm:
			b.WriteString(boldRed)
		case l.Heading:
			b.WriteString(bold)
		}
		if b.WriteString(l.Text + resetStyle); i+1 < height {
			b.WriteString("\r\n")
		}
	}
	if len(lines) < height {
		b.WriteString(clearBelow)
	}
	_, err = s.out.Write(b.Bytes())
	return err
}
