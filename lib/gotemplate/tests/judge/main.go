// Renders the templates of tables with Go's own text/template and writes what comes of each beneath it.
//
//	go run . ../table/*.txt    rewrites the files in place
//	go run . < in > out        the same for a stream
//	go run . characters        writes the classes of characters that src/characters.rs includes
//
// The form of a table is described in tests/table.rs, which reads the same files.
package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"text/template"
	"unicode"
	"unicode/utf8"
)

// KVPair has the form of what confd's functions give for a key.
type KVPair struct {
	Key   string
	Value string
}

// SRV has the form of a service record.
type SRV struct {
	Target   string
	Port     uint16
	Priority uint16
	Weight   uint16
}

// Level is a number with a name, as months are.
type Level int

func (l Level) String() string { return "level " + strconv.Itoa(int(l)) }

// Next has a parameter, so that arguments of methods can be tried.
func (l Level) Next(by int) Level { return l + Level(by) }

// parse does not say what is wrong: that is no part of the template language.
func parse(text string, into any) error {
	if json.Unmarshal([]byte(text), into) != nil {
		return errors.New("no JSON")
	}
	return nil
}

var functions = template.FuncMap{
	"pair":  func(key, value string) KVPair { return KVPair{key, value} },
	"pairs": func() []KVPair { return []KVPair{{"/a/x", "1"}, {"/a/y", "two"}} },
	"srv":   func() *SRV { return &SRV{"a.", 80, 1, 5} },
	"level": func(l int) Level { return Level(l) },
	"texts": func(texts ...string) []string { return texts },
	"ints":  func(ints ...int) []int { return ints },
	"list":  func(all ...any) []any { return all },
	"json": func(text string) (value any, err error) {
		err = parse(text, &value)
		return value, err
	},
	"object": func(text string) (value map[string]any, err error) {
		err = parse(text, &value)
		return value, err
	},
	"fail":     func(text string) (string, error) { return "", errors.New(text) },
	"none":     func() any { return nil },
	"upper":    strings.ToUpper,
	"join":     strings.Join,
	"add":      func(a, b int) int { return a + b },
	"half":     func(a float64) float64 { return a / 2 },
	"not_":     func(a bool) bool { return !a },
	"optional": func(first string, more ...string) int { return len(more) },
	"size":     func(all map[string]any) int { return len(all) },
	"same":     func(one any) any { return one },
}

const (
	lineBreak = "␤"
	byteOpen  = "‹"
	byteClose = "›"
)

// decoded gives the text that a line of a table stands for.
func decoded(line string) string {
	var out strings.Builder
	line = strings.ReplaceAll(line, lineBreak, "\n")
	for {
		before, rest, found := strings.Cut(line, byteOpen)
		out.WriteString(before)
		if !found {
			return out.String()
		}
		digits, behind, _ := strings.Cut(rest, byteClose)
		value, err := strconv.ParseUint(digits, 16, 8)
		if err != nil {
			panic("no byte: " + line)
		}
		out.WriteByte(byte(value))
		line = behind
	}
}

func encoded(text string) string {
	var out strings.Builder
	for len(text) > 0 {
		char, size := utf8.DecodeRuneInString(text)
		switch {
		case char == '\n':
			out.WriteString(lineBreak)
		case char == utf8.RuneError && size == 1, char < ' ', char == 0x7f,
			strings.HasPrefix(text, lineBreak), strings.HasPrefix(text, byteOpen), strings.HasPrefix(text, byteClose):
			for _, one := range []byte(text[:size]) {
				fmt.Fprintf(&out, "%s%02x%s", byteOpen, one, byteClose)
			}
		default:
			out.WriteString(text[:size])
		}
		text = text[size:]
	}
	return out.String()
}

// outcome renders one template. What was written before a fault counts for nothing: confd throws it away.
func outcome(text string) string {
	parsed, err := template.New("t").Funcs(functions).Parse(text)
	if err != nil {
		return "  ! " + encoded(err.Error())
	}
	var out bytes.Buffer
	if err := parsed.Execute(&out, nil); err != nil {
		return "  ! " + encoded(err.Error())
	}
	return "  = " + encoded(out.String())
}

func judge(in io.Reader, out io.Writer) error {
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 1<<24)
	for lines.Scan() {
		line := lines.Text()
		if strings.HasPrefix(line, "  = ") || strings.HasPrefix(line, "  ! ") {
			continue
		}
		fmt.Fprintln(out, line)
		if line != "" && !strings.HasPrefix(line, "# ") {
			fmt.Fprintln(out, outcome(decoded(line)))
		}
	}
	return lines.Err()
}

// bounds lists where a class of characters begins and ends, in turns.
func bounds(name, comment string, has func(rune) bool) string {
	var out strings.Builder
	fmt.Fprintf(&out, "/// %s\n#[rustfmt::skip]\npub(super) const %s: &[u32] = &[", comment, name)
	inside, count := false, 0
	for char := rune(0); char <= unicode.MaxRune+1; char++ {
		if now := char <= unicode.MaxRune && has(char); now != inside {
			if count%12 == 0 {
				out.WriteString("\n    ")
			} else {
				out.WriteString(" ")
			}
			fmt.Fprintf(&out, "%#x,", char)
			inside, count = now, count+1
		}
	}
	out.WriteString("\n];\n")
	return out.String()
}

func characters() error {
	text := fmt.Sprintf("//! Classes of characters of Unicode %s, written by `go run . characters` in `tests/judge/`.\n\n", unicode.Version) +
		bounds("PRINTABLE", "Characters that Go prints unescaped: letters, marks, numbers, punctuation, symbols and the space.", strconv.IsPrint) + "\n" +
		bounds("WORD", "Letters and digits, as allowed in identifiers.", func(char rune) bool {
			return unicode.IsLetter(char) || unicode.IsDigit(char)
		})
	return os.WriteFile("../../src/characters/classes.rs", []byte(text), 0o644)
}

func main() {
	if len(os.Args) == 2 && os.Args[1] == "characters" {
		if err := characters(); err != nil {
			panic(err)
		}
		return
	}
	if len(os.Args) == 1 {
		out := bufio.NewWriter(os.Stdout)
		if err := errors.Join(judge(os.Stdin, out), out.Flush()); err != nil {
			panic(err)
		}
		return
	}
	for _, name := range os.Args[1:] {
		text, err := os.ReadFile(name)
		if err != nil {
			panic(err)
		}
		var out bytes.Buffer
		if err := judge(bytes.NewReader(text), &out); err != nil {
			panic(err)
		}
		if err := os.WriteFile(name, out.Bytes(), 0o644); err != nil {
			panic(err)
		}
	}
}
