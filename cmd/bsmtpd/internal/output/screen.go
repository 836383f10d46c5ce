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

// What terminals are told (ECMA-48, and xterm's private modes).
const (
	enterAltScreen = "\x1b[?1049h\x1b[?25l\x1b[?7l" // a screen of our own, without cursor, whose lines do not wrap
	exitAltScreen  = "\x1b[?7h\x1b[?25h\x1b[?1049l"
	cursorHome     = "\x1b[H"
	clearLine      = "\x1b[2K"
	clearBelow     = "\x1b[J"
	bold           = "\x1b[1m"
	boldRed        = "\x1b[1;31m"
	resetStyle     = "\x1b[m"
)

// ScreenLine is a line of a picture. Its text has no control characters.
type ScreenLine struct {
	Text           string
	Heading, Alarm bool
}

// screen is a terminal that shows one picture after another.
type screen struct {
	out          *os.File
	in           *os.File      // nil: nobody types
	savedTermios *unix.Termios // of keys
}

// ShowScreen draws whenever there is news or the window changes, until ctx ends or somebody types q. It
// leaves the terminal as it was.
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
				for sig != unix.SIGCONT { // this thread may run on for a moment
					sig = <-signals
				}
				s.enter()
			}
		}
	}
}

// enter lets keys come one by one and unseen. Ctrl-C and Ctrl-Z stay what they are.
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

// waitForQuitKey may be left reading: the process ends with the screen.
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
