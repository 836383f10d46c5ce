package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/internal/textfile"
)

// PromptNewPassword reads a new password: twice from a person, who does not see it, or from a pipe.
func (a *App) PromptNewPassword(label string, stdin bool) (string, error) {
	if stdin {
		return ReadPassword(a.In)
	}
	terminal, ok := a.In.(*os.File)
	if !ok || !output.IsTerminal(a.In) {
		return "", Usagef("cannot prompt for the password without a terminal; use --stdin or --generate")
	}
	var entries [2]string
	for i, prompt := range []string{label + ": ", "retype password: "} {
		var err error
		if entries[i], err = a.ReadHidden(terminal, prompt); err != nil {
			return "", err
		}
	}
	if entries[0] != entries[1] {
		return "", errors.New("the passwords do not match; nothing was changed")
	}
	return entries[0], nil
}

// ReadHidden reads a line that the terminal does not show.
func (a *App) ReadHidden(terminal *os.File, prompt string) (string, error) {
	fd := int(terminal.Fd())
	saved, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err != nil {
		return "", err
	}
	noEcho := *saved
	noEcho.Lflag = noEcho.Lflag&^unix.ECHO | unix.ICANON | unix.ISIG
	noEcho.Iflag |= unix.ICRNL
	fmt.Fprint(a.Err, prompt)
	if err := unix.IoctlSetTermios(fd, unix.TCSETS, &noEcho); err != nil {
		return "", err
	}
	defer func() {
		unix.IoctlSetTermios(fd, unix.TCSETS, saved)
		fmt.Fprintln(a.Err)
	}()
	return ReadPassword(oneByteReader{terminal})
}

// oneByteReader leaves what follows a line to the next who reads.
type oneByteReader struct{ r io.Reader }

func (b oneByteReader) Read(p []byte) (int, error) { return b.r.Read(p[:min(1, len(p))]) }

func ReadPassword(in io.Reader) (string, error) {
	line, err := bufio.NewReaderSize(io.LimitReader(in, 4096), 16).ReadString('\n')
	line = textfile.ToUTF8(strings.TrimRight(line, "\r\n"))
	if err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	if line == "" {
		return "", errors.New("the password is empty; nothing was changed")
	}
	return line, nil
}
