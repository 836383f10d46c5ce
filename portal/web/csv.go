package web

import (
	"bytes"

	"bsmtpd/internal/textfile"
)

// byteOrderMark starts every CSV file, because Excel needs it to detect UTF-8.
const byteOrderMark = "\ufeff"

// CSVFile returns a small table as a CSV file that is safe to open in a spreadsheet.
func CSVFile(rows [][]string) []byte {
	file := bytes.NewBufferString(byteOrderMark)
	w := textfile.NewWriter(file)
	for _, row := range rows {
		w.Write(row) // writes to a bytes.Buffer cannot fail
	}
	w.Flush()
	return file.Bytes()
}
