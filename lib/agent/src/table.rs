//! Aligns the rows of a text table. A wide character takes two columns of a terminal, and a colour code none.

use std::io::Write as _;

use tabwriter::TabWriter;

/// Returns one line per row, with two spaces between columns and no trailing spaces.
pub fn align<Row: AsRef<[String]>>(rows: &[Row]) -> Vec<String> {
    let mut table = TabWriter::new(Vec::new()).minwidth(0).ansi(true);
    let columns = rows.iter().map(|row| row.as_ref().len()).max();
    for row in rows {
        // A short row would end the columns that it lacks.
        let cells = row
            .as_ref()
            .iter()
            .map(String::as_str)
            .chain(std::iter::repeat(""));
        let line: String = cells
            .take(columns.unwrap_or(0))
            .map(|cell| cell.replace(['\t', '\n'], " ") + "\t")
            .collect();
        // Writing to memory cannot fail.
        let _ = writeln!(table, "{line}");
    }
    let text = table.into_inner().unwrap_or_default();
    String::from_utf8_lossy(&text)
        .lines()
        .map(|line| line.trim_end().to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn wide_characters_short_rows_and_tabs_keep_the_columns() {
        let rows = [vec!["漢字", "a", "end"], vec!["b"], vec!["c\td", "", "end"]];
        let rows = rows.map(|row| row.into_iter().map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(super::align(&rows), ["漢字  a  end", "b", "c d      end"]);
    }
}
