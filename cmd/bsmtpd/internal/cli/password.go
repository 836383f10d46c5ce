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

// PromptNewPassword prompts twice for a new password without echoing it. If stdin is set, it reads one line from
// standard input instead.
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

// ReadHidden prints prompt and reads a line from the terminal with echo disabled.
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

// oneByteReader reads one byte at a time, so that buffering consumes no input beyond the current line.
type oneByteReader struct{ r io.Reader }

func (b oneByteReader) Read(p []byte) (int, error) { return b.r.Read(p[:min(1, len(p))]) }

// ReadPassword reads a password from the first line of in. An empty password is an error.
func ReadPassword(in io.Reader) (string, error) {
	r := bufio.NewReaderSize(io.LimitReader(in, 4096), 16)
	line, err := r.ReadString('\n')
	// Windows PowerShell writes files as UTF-16. Other input bypasses the decoder, which reads beyond the line.
	if strings.HasPrefix(line, "\xff\xfe") || strings.HasPrefix(line, "\xfe\xff") {
		line, err = bufio.NewReader(textfile.NewDecoder(io.MultiReader(strings.NewReader(line), r))).ReadString('\n')
	}
	line = textfile.ToUTF8(strings.TrimRight(line, "\r\n"))
	if err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	if line == "" {
		return "", errors.New("the password is empty; nothing was changed")
	}
	return line, nil
}
