//! Plain text in columns.

use crate::text::terminal;

/// Rows of equal length, each column as wide as its widest cell; `indent` before every line.
pub fn aligned<const N: usize>(rows: &[[String; N]], indent: &str) -> String {
    aligned_rows(rows, indent)
}

/// [`aligned`], for a number of columns that is known only at run time.
pub fn aligned_rows(rows: &[impl AsRef<[String]>], indent: &str) -> String {
    let mut widths = vec![0_usize; rows.first().map_or(0, |row| row.as_ref().len())];
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row.as_ref()) {
            *width = (*width).max(terminal::field(cell).chars().count());
        }
    }
    let mut text = String::new();
    for row in rows {
        let mut line = indent.to_owned();
        for (width, cell) in widths.iter().zip(row.as_ref()) {
            line += &format!("{:width$}  ", terminal::field(cell));
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::aligned;

    #[test]
    fn columns_align_without_trailing_spaces() {
        let rows = [["NAME", "ROLE"], ["node-1", "leader"], ["é", ""]].map(|row| row.map(str::to_owned));
        assert_eq!(aligned(&rows, "> "), "> NAME    ROLE\n> node-1  leader\n> é\n");
    }
}
