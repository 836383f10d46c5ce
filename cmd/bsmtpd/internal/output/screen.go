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
	screenBegin = "\x1b[?1049h\x1b[?25l\x1b[?7l" // a screen of our own, without cursor, whose lines do not wrap
	screenEnd   = "\x1b[?7h\x1b[?25h\x1b[?1049l"
	screenHome  = "\x1b[H"
	clearLine   = "\x1b[2K"
	clearBelow  = "\x1b[J"
	bold        = "\x1b[1m"
	boldRed     = "\x1b[1;31m"
	normal      = "\x1b[m"
)

// ScreenLine is a line of a picture. Its text has no control characters.
type ScreenLine struct {
	Text           string
	Heading, Alarm bool
}

// screen is a terminal that shows one picture after another.
type screen struct {
	out  *os.File
	keys *os.File      // nil: nobody types
	was  *unix.Termios // of keys
}

// ShowScreen draws whenever there is news or the window changes, until ctx ends or somebody types q. It
// leaves the terminal as it was.
func ShowScreen(ctx context.Context, in io.Reader, out *os.File, news <-chan struct{}, draw func(width, height int) []ScreenLine) error {
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, unix.SIGWINCH, unix.SIGTSTP, unix.SIGCONT, unix.SIGHUP, unix.SIGQUIT)
	defer signal.Stop(signals)
	s, quit := &screen{out: out}, make(chan struct{})
	if f, ok := in.(*os.File); ok {
		if was, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS); err == nil {
			s.keys, s.was = f, was
		}
	}
	s.begin()
	defer s.end()
	if s.keys != nil {
		go s.awaitQ(quit)
	}
	for {
		if err := s.show(draw); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-quit:
			return nil
		case <-news:
		case sig := <-signals:
			switch sig {
			case unix.SIGHUP, unix.SIGQUIT:
				return nil
			case unix.SIGTSTP:
				s.end()
				unix.Kill(unix.Getpid(), unix.SIGSTOP)
				for sig != unix.SIGCONT { // this thread may run on for a moment
					sig = <-signals
				}
				s.begin()
			}
		}
	}
}

// begin lets keys come one by one and unseen. Ctrl-C and Ctrl-Z stay what they are.
func (s *screen) begin() {
	if s.keys != nil {
		t := *s.was
		t.Lflag &^= unix.ECHO | unix.ICANON
		t.Cc[unix.VMIN], t.Cc[unix.VTIME] = 1, 0
		unix.IoctlSetTermios(int(s.keys.Fd()), unix.TCSETS, &t)
	}
	s.out.WriteString(screenBegin)
}

func (s *screen) end() {
	s.out.WriteString(screenEnd)
	if s.keys != nil {
		unix.IoctlSetTermios(int(s.keys.Fd()), unix.TCSETS, s.was)
	}
}

// awaitQ may be left reading: the process ends with the screen.
func (s *screen) awaitQ(quit chan<- struct{}) {
	defer close(quit)
	for key := make([]byte, 1); key[0] != 'q' && key[0] != 'Q'; {
		if _, err := s.keys.Read(key); err != nil {
			return
		}
	}
}

func (s *screen) show(draw func(width, height int) []ScreenLine) error {
	size, err := unix.IoctlGetWinsize(int(s.out.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return err
	}
	height := cmp.Or(int(size.Row), 24)
	lines := draw(cmp.Or(int(size.Col), 80), height)
	b := bytes.NewBufferString(screenHome)
	for i, l := range lines {
		b.WriteString(clearLine)
		switch {
		case l.Alarm:
			b.WriteString(boldRed)
		case l.Heading:
			b.WriteString(bold)
		}
		if b.WriteString(l.Text + normal); i+1 < height {
			b.WriteString("\r\n")
		}
	}
	if len(lines) < height {
		b.WriteString(clearBelow)
	}
	_, err = s.out.Write(b.Bytes())
	return err
}
