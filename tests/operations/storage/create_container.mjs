// Creates the Azure container at the URL in the argument, with Shared Key authorization.

import { createHmac } from "node:crypto";

const { AZURE_STORAGE_ACCOUNT_NAME: account, AZURE_STORAGE_ACCOUNT_KEY: key } = process.env;
const url = new URL(`${process.argv[2]}?restype=container`);
const headers = { "x-ms-date": new Date().toUTCString(), "x-ms-version": "2023-11-03" };
const signed = [
  "PUT",
  // The standard headers, which this request does not have.
  ...Array(11).fill(""),
  ...Object.entries(headers).map((header) => header.join(":")),
  `/${account}${url.pathname}`,
  "restype:container",
];
const signature = createHmac("sha256", Buffer.from(key, "base64")).update(signed.join("\n"));
headers.authorization = `SharedKey ${account}:${signature.digest("base64")}`;
const response = await fetch(url, { method: "PUT", headers });
if (!response.ok) throw new Error(await response.text());
