//! Encrypts and decrypts with the program `age` (<https://age-encryption.org>).
//!
//! Its Rust library would add about a hundred crates to every build. With the program, each kind of
//! key that it knows works here too, and the secret key never enters this process.

use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::thread::{self, JoinHandle};

use crate::cli::failure::Failure;
use crate::tools::host::{Cipher, Input};

const PROGRAM: &str = "age";

#[derive(Debug)]
pub(in crate::cli) struct Age {
    key_file: PathBuf,
}

/// The output of the program. It ends with an error unless the program and its input were whole.
struct Filter {
    child: Child,
    output: ChildStdout,
    /// What it means if the program fails.
    failure: &'static str,
    /// The threads that write the input and read the messages; `None` after the end.
    threads: Option<(JoinHandle<io::Result<()>>, JoinHandle<String>)>,
}

impl Age {
    /// Checks that the key decrypts what it encrypts. The errors quote neither the name of the file
    /// nor the program, because either might repeat a key.
    pub(in crate::cli) fn new(key_file: &Path) -> Result<Self, Failure> {
        let usage = |why: &str| Failure::Usage(format!("--age-key-file: {why}"));
        if !key_file.is_file() {
            return Err(usage("it must name a regular file, which is read several times"));
        }
        let age = Self { key_file: std::path::absolute(key_file).unwrap_or_default() };
        let mut encrypted = age.encrypt(Box::new(io::empty())).map_err(|error| {
            usage(&format!("cannot run the program `{PROGRAM}`: {error}; install its package"))
        })?;
        let mut sample = Vec::new();
        let checked = encrypted
            .read_to_end(&mut sample)
            .and_then(|_| age.decrypt(Box::new(io::Cursor::new(sample))))
            .and_then(|mut plain| io::copy(&mut plain, &mut io::sink()));
        let why = "the file cannot be read, or has no secret key; `age-keygen -o FILE` creates one";
        checked.map(|_| age).map_err(|_unusable| usage(why))
    }

    fn run(&self, action: &str, failure: &'static str, input: Input) -> io::Result<Input> {
        let mut command = Command::new(PROGRAM);
        command.arg(action).arg("--identity").arg(&self.key_file);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (Some(stdin), Some(output), Some(stderr)) = pipes else {
            unreachable!("all three are pipes")
        };
        let feeder = thread::spawn(move || feed(input, stdin));
        let messages = thread::spawn(move || io::read_to_string(stderr).unwrap_or_default());
        Ok(Box::new(Filter { child, output, failure, threads: Some((feeder, messages)) }))
    }
}

impl Cipher for Age {
    fn encrypt(&self, plain: Input) -> io::Result<Input> {
        self.run("--encrypt", "the encryption failed", plain)
    }

    fn decrypt(&self, encrypted: Input) -> io::Result<Input> {
        self.run("--decrypt", "the encrypted data is truncated or altered", encrypted)
    }
}

impl Read for Filter {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.output.read(buffer)?;
        let Some((feeder, messages)) = self.threads.take_if(|_| count == 0 && !buffer.is_empty())
        else {
            return Ok(count);
        };
        let status = self.child.wait()?;
        feeder.join().expect("the feeder does not panic").map_err(io::Error::other)?;
        if status.success() {
            return Ok(0);
        }
        let said = messages.join().expect("reading does not panic");
        let why = said.lines().next().map(|line| line.trim_start_matches("age: error: "));
        Err(match why {
            Some(why) if why.contains("no identity matched") => ErrorKind::InvalidInput.into(),
            Some(why) => io::Error::other(format!("{} ({PROGRAM}: {why})", self.failure)),
            None => io::Error::other(format!("{PROGRAM} ended with {status}")),
        })
    }
}

impl Drop for Filter {
    fn drop(&mut self) {
        // Some readers need only the start. The threads end when their pipes close.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Fails only if the input does. A program that stops reading tells why by itself.
fn feed(mut input: Input, mut stdin: ChildStdin) -> io::Result<()> {
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let count = input.read(&mut buffer)?;
        if count == 0 || stdin.write_all(&buffer[..count]).is_err() {
            return Ok(());
        }
    }
}
